// Steps of sagas that take effect once.

import { parse, stringify } from "./json.js";

const ROW = "WHERE saga = $1 AND step = $2 AND operation = $3";
const CLAIM = "INSERT INTO saga_operation (saga, step, operation, requested_by) VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING";

export async function once(db, headers, effect) {
  // A pool sends each statement over any of its connections, so there would be no transaction.
  if ("idleCount" in db) throw new TypeError("`once` needs one connection, not a pool: use `await pool.connect()`");
  const find = (name) => headers.get?.(name) ?? Object.entries(headers).find(([key]) => key.toLowerCase() === name)?.[1];
  const [saga, run, step, operation] = ["saga-id", "saga-run", "saga-step", "saga-operation"].map(find);
  if (!saga || !run || !step || !["action", "compensation"].includes(operation)) {
    return { status: 400, body: { detail: "a request of a saga needs the headers Saga-Id, Saga-Run, Saga-Step and Saga-Operation" } };
  }
  await db.query("BEGIN");
  try {
    const { status, body, commits } = await operate(db, `${saga}/${run}`, step, operation, effect);
    await db.query(commits ? "COMMIT" : "ROLLBACK");
    return { status, body };
  } catch (error) {
    // The first error says more.
    await db.query("ROLLBACK").catch(() => {});
    throw error;
  }
}

async function operate(db, saga, step, operation, effect) {
  const row = [saga, step, operation];
  const claim = async (claimed) => (await db.query(CLAIM, [saga, step, claimed, operation])).rowCount === 1;
  // The action may never have arrived. From now on, it can have no effect.
  const hadNoEffect = operation === "compensation" && await claim("action");
  if (!await claim(operation)) {
    const [saved] = (await db.query(`SELECT requested_by, status, response FROM saga_operation ${ROW}`, row)).rows;
    if (saved.requested_by !== operation) return { status: 410, body: { detail: "this step was undone before" } };
    if (saved.status === null) throw new Error(`the row of ${saga}/${step} in saga_operation has no response: an effect must not commit`);
    return { status: saved.status, body: parse(saved.response) };
  }
  const { status, body } = hadNoEffect ? { status: 200, body: {} } : await effect();
  if (!Number.isInteger(status)) throw new TypeError("an effect must return { status, body }");
  const [response, commits] = [stringify(body), !isTemporary(status)];
  if (status === 202) await db.query(`DELETE FROM saga_operation ${ROW}`, row);
  else if (commits) await db.query(`UPDATE saga_operation SET status = $4, response = $5 ${ROW}`, [...row, status, response]);
  // The first request gets the same types as the later ones.
  return { status, body: parse(response), commits };
}

/** Whether a response is a failure that the next attempt may not have. 403 and 409 can be refusals. */
function isTemporary(status) {
  return [401, 408, 425, 429].includes(status) || status >= 500;
}
