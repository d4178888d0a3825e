// Steps of sagas that take effect once.

import { parse, stringify } from "./json.js";

const ROW = "WHERE saga = $1 AND step = $2 AND operation = $3";
const INSERT = "INSERT INTO saga_operation (saga, step, operation, requested_by) VALUES ($1, $2, $3, $4) ON CONFLICT";
// An operation that has responded with 202 runs again, unless it was undone since.
const CLAIM = `${INSERT} (saga, step, operation) DO UPDATE SET status = NULL
  WHERE saga_operation.status = 202 AND saga_operation.requested_by = excluded.requested_by`;
const BAR_UNSEEN = `${INSERT} DO NOTHING`;
const BAR_DONE = `UPDATE saga_operation SET requested_by = 'compensation' ${ROW} AND status < 300`;

export async function once(db, headers, effect) {
  // A pool sends each statement over any of its connections, so there would be no transaction.
  if ("idleCount" in db) throw new TypeError("`once` needs one connection, not a pool: use `await pool.connect()`");
  const find = (name) => headers.get?.(name) ?? Object.entries(headers).find(([key]) => key.toLowerCase() === name)?.[1];
  const [saga, run, step, operation] = ["saga-id", "saga-run", "saga-step", "saga-operation"].map(find);
  if (!saga || !run || !step || !["action", "compensation"].includes(operation)) {
    return { status: 400, body: { detail: "a request of a saga needs the headers Saga-Id, Saga-Run, Saga-Step and Saga-Operation" } };
  }

  const refusals = find("saga-refusals")?.match(/\S+/g) ?? [];
  await db.query("BEGIN");
  try {
    const { status, body, commits } = await operate(db, [`${saga}/${run}`, step, operation], refusals, effect);
    await db.query(commits ? "COMMIT" : "ROLLBACK");
    return { status, body };
  } catch (error) {
    // The first error says more.
    await db.query("ROLLBACK").catch(() => {});
    throw error;
  }
}

async function operate(db, row, refusals, effect) {
  const [saga, step, operation] = row;
  const hasWork = operation === "action" || await barAction(db, saga, step);
  if ((await db.query(CLAIM, [...row, operation])).rowCount !== 1) return saved(db, row);

  await db.query("SAVEPOINT effect");
  const { status, body } = hasWork ? await effect() : { status: 200, body: {} };
  if (!Number.isInteger(status)) throw new TypeError("an effect must return { status, body }");
  const response = stringify(body);

  const isRefusal = status >= 400 && status < 500 && (refusals.includes(`${status}`) || refusals.includes(body?.type));
  // Nothing undoes a refused step. Its row stays, so that a late copy of the request is refused, too.
  if (isRefusal) await db.query("ROLLBACK TO SAVEPOINT effect");

  const commits = isRefusal || (status >= 200 && status < 300);
  if (commits) await db.query(`UPDATE saga_operation SET status = $4, response = $5 ${ROW}`, [...row, status, response]);
  // The first request gets the same types as the later ones.
  return { status, body: parse(response), commits };
}

/** Keeps an action from having any further effect. Returns whether it has had one. */
async function barAction(db, saga, step) {
  await db.query(BAR_UNSEEN, [saga, step, "action", "compensation"]);
  return (await db.query(BAR_DONE, [saga, step, "action"])).rowCount === 1;
}

async function saved(db, row) {
  const [saga, step, operation] = row;
  const [found] = (await db.query(`SELECT requested_by, status, response FROM saga_operation ${ROW}`, row)).rows;
  if (found.requested_by !== operation) return { status: 410, body: { type: "step-undone", detail: "this step was undone before" } };
  if (found.status === null) throw new Error(`the row of ${saga}/${step} in saga_operation has no response: an effect must not commit`);
  return { status: found.status, body: parse(found.response) };
}
