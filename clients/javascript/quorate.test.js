// Needs a cluster. The variables of the command `quorate` say where it is, and who logs in.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { tmpdir } from "node:os";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, Decimal, LockLost, once, parse, stringify } from "quorate";

const ENDPOINTS = process.env.QUORATE_ENDPOINTS ?? "127.0.0.1:2379";
const EXACT = { amount: new Decimal("12345678901234.5678"), serial: 2n ** 70n + 1n, text: 'é "1.5"', price: 0.1 };
const APPROVAL = '[saga]\nname = "approval"\n[[step]]\nname = "approve"\nkind = "wait"\nsignal = true\n';
const RESPONSES = JSON.parse(readFileSync(new URL("../../services/saga/participant/responses.json", import.meta.url)));
const TEMPORARY = [401, 403, 408, 425, 429, 500, 502, 503, 504];

test("numbers keep their values", () => {
  const text = '[12345678901234.5678,9007199254740993,-1e400,1e-400,0.1,"\\\\","\\"9007199254740993"]';
  assert.equal(stringify(parse(text)), text);
  assert.deepEqual(parse("[19.90, 1.0, 1e2, 0.0, 1.5E-7, -9007199254740992]"), [19.9, 1, 100, 0, 1.5e-7, -(2n ** 53n)]);
  assert.throws(() => stringify({ amount: NaN }), TypeError);
  assert.throws(() => new Decimal('1,"a":2'), TypeError);
  assert.throws(() => parse("09007199254740993"), SyntaxError);
});

/** As much of a database as `once` uses: the table `saga_operation`, and transactions. */
class Database {
  rows = new Map();
  charges = 0;

  async query(sql, [saga, step, operation, ...rest] = []) {
    const key = `${saga}/${step}/${operation}`;
    const row = this.rows.get(key);
    const change = (fields) => this.rows.set(key, { ...row, ...fields }) && { rowCount: 1 };
    if (sql === "BEGIN") this.begun = [new Map(this.rows), this.charges];
    else if (sql === "SAVEPOINT effect") this.savepoint = [new Map(this.rows), this.charges];
    else if (sql === "ROLLBACK") [this.rows, this.charges] = this.begun;
    else if (sql === "ROLLBACK TO SAVEPOINT effect") [this.rows, this.charges] = this.savepoint;
    else if (sql.startsWith("SELECT")) return { rows: [row] };
    else if (sql.includes("SET status = $4")) return change({ status: rest[0], response: rest[1] });
    else if (sql.startsWith("UPDATE") && row.status !== null && row.status < 300) return change({ requested_by: "compensation" });
    else if (sql.startsWith("INSERT")) {
      const runsAgain = sql.includes("DO UPDATE") && row?.status === 202 && row.requested_by === rest[0];
      if (!row || runsAgain) return change({ requested_by: rest[0], status: null });
    }
    return { rowCount: 0 };
  }
}

const headers = (operation, refusals = "") => (
  { "Saga-Id": "s1", "Saga-Run": "r1", "saga-step": "charge", "saga-operation": operation, "Saga-Refusals": refusals });
const charge = (db, status = 200, body = EXACT) => () => ++db.charges && { status, body };

test("an operation of a saga has one effect", async () => {
  const db = new Database();
  await assert.rejects(once(db, headers("action"), () => { db.charges++; throw new Error("a bug"); }), /a bug/);
  for (let attempt = 0; attempt < 2; attempt++) {
    assert.deepEqual(await once(db, new Headers(headers("action")), charge(db)), { status: 200, body: EXACT });
  }
  assert.equal(db.charges, 1);
  const late = new Database();
  assert.equal((await once(late, headers("compensation"), assert.fail)).status, 200);
  assert.equal((await once(late, headers("action"), assert.fail)).status, 410);
  assert.equal((await once(late, {}, assert.fail)).status, 400);
  await assert.rejects(once({ idleCount: 0 }, headers("action"), assert.fail), /not a pool/);
});

test("each response has the meaning that the coordinator gives it", async () => {
  for (const { refusals, status, body, meaning } of RESPONSES.cases) {
    const { keeps_changes, is_saved } = RESPONSES.meanings[meaning];
    const [repeated, undone] = [new Database(), new Database()];
    for (const db of [repeated, undone]) {
      assert.deepEqual(await once(db, headers("action", refusals), charge(db, status, body)), { status, body });
      assert.equal(db.charges, Number(keeps_changes), `${status} ${meaning}`);
    }

    const again = await once(repeated, headers("action", refusals), charge(repeated));
    assert.deepEqual(again, is_saved ? { status, body } : { status: 200, body: EXACT }, `${status} ${meaning}`);

    await once(undone, headers("compensation"), () => undone.charges-- && { status: 200, body: {} });
    assert.equal(undone.charges, 0, "a compensation undoes only what was kept");
    assert.ok((await once(undone, headers("action", refusals), assert.fail)).status >= 400);
  }
});

const [STALLS, DIES, DOWN] = ["stalls", "dies", { address: "127.0.0.1:1" }];
const [OK, EXPIRED] = [[200, { id: "s", status: "running" }], [401, { code: "unauthenticated", detail: "expired" }]];
const [UNAVAILABLE, UNKNOWN] = [[503, { code: "unavailable", detail: "no leader" }], [504, { code: "outcome_unknown" }]];
const ANN = { user: "ann", password: "secret" };

/** A node that gives these responses in turn, and then repeats the last one. */
async function fakeNode(responses, tls) {
  const requests = [];
  const server = (tls ? https.createServer(tls) : http.createServer()).on("request", (request, response) => {
    const next = responses.slice(0, requests.push({ path: request.url, token: request.headers.authorization })).at(-1);
    if (next === DIES) request.socket.destroy();
    else if (next !== STALLS) response.writeHead(next[0]).end(JSON.stringify(next[1]));
  });
  server.on("connection", (socket) => socket.unref());
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  return { requests, address: `127.0.0.1:${server.unref().address().port}` };
}

const fakeNodes = (...lists) => Promise.all(lists.map((responses) => fakeNode(responses)));
const clientOf = (nodes, options) => new Client(nodes.map((node) => node.address).join(), options);

test("a write that did nothing goes to the next node", async () => {
  const [cutOff, good] = await fakeNodes([UNAVAILABLE], [UNAVAILABLE, OK]);
  const client = clientOf([DOWN, cutOff, good]);
  await client.put("redis", "k", "v");
  await client.put("redis", "k", "v");
  assert.deepEqual([cutOff.requests.length, good.requests.length], [2, 3]);
});

test("a write with an unknown outcome is not repeated", async () => {
  for (const response of [DIES, UNKNOWN, [503, { code: "interrupted" }], [503, { code: 14, message: "timed out" }]]) {
    // On a new connection, and on one that was used before.
    for (const before of [[], [OK]]) {
      const [bad, good] = await fakeNodes([...before, response], [OK]);
      const client = clientOf([bad, good]);
      if (before.length) await client.getSaga("s");
      await assert.rejects(client.put("redis", "k", "v"), { mayBeDone: true });
      assert.deepEqual(good.requests, []);
      await client.put("redis", "k", "v");
      assert.equal(bad.requests.length, before.length + 1);
    }
  }
});

test("a start is repeated with the same id, for a while", async () => {
  const nodes = await fakeNodes([STALLS], [DIES], [UNKNOWN], [OK]);
  await clientOf(nodes, { timeoutMs: 200 }).startSaga("order");
  assert.equal(new Set(nodes.flatMap((node) => node.requests).map(({ path }) => path)).size, 1);
  assert.match(nodes[3].requests[0].path, /^\/v1\/sagas\/order\?id=[-\w]{36}$/);
  const client = clientOf(await fakeNodes([UNKNOWN, UNAVAILABLE]), { retryForMs: 200 });
  await assert.rejects(client.startSaga("order"), { mayBeDone: true, sagaId: /^[-\w]{36}$/ });
  await assert.rejects(clientOf([DOWN], { retryForMs: 0 }).put("redis", "k", "v"), { mayBeDone: false, code: "unreachable" });
});

test("an expired token is replaced, by one login for all requests", async () => {
  const [dead, node, strict, open] = await fakeNodes(
    [DIES],
    [[200, { token: "a" }], OK, OK, EXPIRED, [200, { token: "b" }], OK],
    Array(9).fill([[200, { token: "a" }], EXPIRED]).flat(),
    [[400, { code: 9, message: "etcdserver: authentication is not enabled" }], OK],
  );
  const client = clientOf([dead, node], ANN);
  await Promise.all([client.put("redis", "k", "v"), client.put("redis", "k", "v")]);
  await client.put("redis", "k", "v");
  assert.deepEqual(node.requests.map(({ token }) => token), [undefined, "a", "a", "a", undefined, "b"]);
  await assert.rejects(clientOf([strict], ANN).getSaga("s"), { status: 401 });
  assert.equal(strict.requests.length, 6);
  await clientOf([open], ANN).put("redis", "k", "v");
});

test("a lease is renewed in the background", async () => {
  const node = await fakeNode([[200, { ID: "1", key: "", kvs: [{ create_revision: "7" }], result: { TTL: "1" } }]]);
  const outlastsItsTtl = async (lock) => {
    await sleep(200);
    for (const deadline = performance.now() + 30_000; !lock.isHeld; await sleep(10)) assert.ok(performance.now() < deadline);
  };
  await clientOf([node]).withLock("a", outlastsItsTtl, { ttlS: 0.2 });
});

test("both sides check certificates", async (context) => {
  const directory = mkdtempSync(`${tmpdir()}/quorate-`);
  context.after(() => rmSync(directory, { recursive: true }));
  const [cert, key] = [`${directory}/cert.pem`, `${directory}/key.pem`];
  const command = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ann -addext subjectAltName=IP:127.0.0.1";
  execFileSync("openssl", [...command.split(" "), "-out", cert, "-keyout", key], { stdio: "pipe" });
  const node = await fakeNode([OK], { ca: readFileSync(cert), cert: readFileSync(cert), key: readFileSync(key), requestCert: true });
  assert.deepEqual(await clientOf([node], { cacert: cert, cert, key }).getSaga("s"), OK[1]);
  await assert.rejects(clientOf([node], { cacert: cert, retryForMs: 0 }).getSaga("s"), { status: 0 });
  await assert.rejects(clientOf([node], { cert, key }).getSaga("s"), { code: "untrusted_certificate" });
  assert.throws(() => new Client(`http://${node.address}`, { cacert: cert }), TypeError);
});

test("a saga is started, signaled and read", async () => {
  const [client, id] = [Client.fromEnv(), randomUUID()];
  assert.equal(await client.defineSaga("approval", APPROVAL), 1);
  for (let attempt = 0; attempt < 2; attempt++) assert.equal((await client.startSaga("approval", EXACT, { id })).status, "running");
  await client.signalSaga(id, "approve", EXACT);
  const saga = await client.startSaga("approval", EXACT, { id, waitMs: 30_000 });
  assert.deepEqual([saga.status, saga.input, saga.steps[0].result], ["completed", EXACT, EXACT]);
  assert.deepEqual((await client.listSagas({ search: id, needs_operator: false })).sagas.map((found) => found.id), [id]);
  assert.equal(await client.getSaga(randomUUID()), null);
  await assert.rejects(client.startSaga("approval", {}, { id }), { code: "key_reused", mayBeDone: false });
  const other = await client.startSaga("approval");
  await client.signalSaga(other.id, "approve", undefined, { refused: "a & b + c" });
  const { status, reason } = await client.getSaga(other.id, { waitMs: 30_000 });
  assert.deepEqual([status, reason.includes("a & b + c")], ["compensated", true]);
});

test("a request is carried out once", async () => {
  const [client, key, attempts] = [Client.fromEnv(), randomUUID(), []];
  const effect = async (isRecovering) => {
    attempts.push(isRecovering);
    assert.equal((await client.idempotent("shop", key, "charge-30", assert.fail)).status, 409);
    return { status: 201, body: EXACT };
  };
  for (let attempt = 0; attempt < 2; attempt++) {
    assert.deepEqual(await client.idempotent("shop", key, "charge-30", effect), { status: 201, body: EXACT });
  }
  assert.equal((await client.idempotent("shop", key, "charge-90", effect)).status, 422);
  assert.equal((await client.idempotent("shop", undefined, "charge-90", effect)).status, 400);
  assert.deepEqual(attempts, [false]);
});

test("a key saves no temporary failure", async () => {
  const client = Client.fromEnv();
  for (const status of TEMPORARY) {
    const request = ["shop", randomUUID(), "charge-30"];
    assert.equal((await client.idempotent(...request, () => ({ status }))).status, status);
    const second = await client.idempotent(...request, (isRecovering) => ({ status: 200, body: isRecovering }));
    assert.deepEqual(second, { status: 200, body: [500, 502, 504].includes(status) });
  }
});

test("tokens grow from holder to holder, and a lost lock writes nothing", async () => {
  const [client, name, tokens] = [Client.fromEnv(), `shop/${randomUUID()}`, []];
  let last;
  const work = async (lock) => {
    assert.ok(lock.isHeld);
    await lock.put(name, lock.token);
    await assert.rejects(client.withLock(name, assert.fail, { timeoutMs: 50 }), /did not get the lock/);
    tokens.push(BigInt(lock.token));
    last = lock;
  };
  await Promise.all([1, 2, 3].map(() => client.withLock(name, work)));
  assert.ok(tokens[0] < tokens[1] && tokens[1] < tokens[2]);
  await assert.rejects(last.put(name, "late"), LockLost);
});

test("a session remembers that a key is missing", async () => {
  const client = Client.fromEnv();
  assert.equal(await client.get("redis", `shop/${randomUUID()}`), null);
  assert.notEqual(client.session, "");
});

test("a session moves between nodes", async () => {
  const [client, key] = [Client.fromEnv(), `shop/${randomUUID()}`];
  await client.put("redis", key, Buffer.from([255]));
  process.env.QUORATE_ENDPOINTS = ENDPOINTS.split(",").reverse().join();
  const other = Client.fromEnv();
  other.session = client.session;
  assert.deepEqual(await other.get("redis", key), Buffer.from([255]));
  assert.equal(await other.get("redis", `${key}?`), null);
  // Only root learns which keyspaces exist.
  await assert.rejects(other.get("rediss", "a"), { code: /^(keyspace_not_found|permission_denied)$/ });
});
