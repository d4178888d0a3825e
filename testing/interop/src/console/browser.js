// Uses the lab and the console as a person would. The arguments are the addresses of the lab and of a single node.

const { deepEqual, match, ok } = require("node:assert/strict");
const { readFileSync } = require("node:fs");
const http = require("node:http");
const puppeteer = require("puppeteer-core");

const [lab, single] = process.argv.slice(1);
const WAIT = { timeout: 60_000, polling: 200 };

async function open(browser, url, scheme = "light") {
  const page = await browser.newPage();
  page.on("pageerror", (error) => { throw error; });
  await page.emulateMediaFeatures([{ name: "prefers-color-scheme", value: scheme }]);
  await page.goto(url, { waitUntil: "domcontentloaded" });
  return page;
}

/** Waits until an element contains a text. The error says what the page shows instead. */
async function shows(page, id, text) {
  try {
    await page.waitForFunction((id, text) => document.getElementById(id)?.textContent.includes(text), WAIT, id, text);
  } catch (cause) {
    const shown = await page.evaluate(() => document.body.innerText);
    throw new Error(`#${id} lacks "${text}". The page shows:\n${shown}`, { cause });
  }
}

/** Waits until the strips of a node show these texts. */
const gives = (page, node, texts) => page.waitForFunction((node, texts) => {
  const rows = [...document.querySelectorAll("#strips article")].map((keyspace) => keyspace.querySelectorAll("output")[node]);
  return rows.length === texts.length && texts.every((text, at) => rows[at].textContent.startsWith(text));
}, WAIT, node, texts);

async function isAccessible(page) {
  await page.evaluate(readFileSync("node_modules/axe-core/axe.min.js", "utf8"));
  const { violations } = await page.evaluate("axe.run()");
  const serious = violations.filter(({ impact }) => ["serious", "critical"].includes(impact));
  const words = serious.map((found) => `${found.id}: ${found.nodes.map((node) => node.html).join(", ")}`);
  if (words.length) throw new Error(`${page.url()} is not accessible:\n${words.join("\n")}`);
}

/** Checks a page when it is narrow and dark, and when it is wide and light. It leaves a screenshot of each for people. */
async function looksRight(page, name) {
  const usual = page.viewport();
  for (const [scheme, width] of [["dark", 390], ["light", 1320]]) {
    await page.emulateMediaFeatures([{ name: "prefers-color-scheme", value: scheme }]);
    await page.setViewport({ width, height: 900 });
    await page.waitForFunction(() => document.documentElement.scrollWidth <= innerWidth, WAIT).catch((cause) => {
      throw new Error(`${name} is wider than ${width} pixels`, { cause });
    });
    await isAccessible(page);
    await page.screenshot({ path: `${name}-${scheme}.png`, fullPage: true });
  }
  await page.setViewport(usual);
}

/** Answers until the lesson is explained. It begins again if the recording of the lab fills up meanwhile, as on a slow machine. */
async function answerLesson(page, title, answer) {
  for (let attempts = 0; attempts < 3; attempts++) {
    await page.waitForSelector("#choices button", WAIT);
    if (await page.$("#choices .main")) return;
    await page.click(`#choices button:nth-child(${answer + 1})`);
  }
  throw new Error(`${title}: the lesson begins again and again`);
}

/** Takes the tour, and checks that the cluster does what each lesson says. */
async function tour(page) {
  const lessons = await page.evaluate(async () => (await fetch("lessons.json")).json());
  await page.waitForSelector("#lessons option", WAIT);
  await page.click("#start-tour button");
  for (const [position, { title, answer }] of lessons.entries()) {
    await shows(page, "lesson", `${position + 1} of ${lessons.length}: ${title}`);
    await answerLesson(page, title, answer);
    const result = await page.$eval("#question", (question) => question.textContent);
    if (!result.startsWith("Right.")) throw new Error(`${title}: ${result}`);
    await page.click("#choices .main");
  }
  await page.waitForSelector("#tour[hidden]");
  console.log(`lab: the cluster does what ${lessons.length} lessons say`);
}

/** What another web page can do: it must neither read nor act. */
async function attack(browser, node) {
  const server = http.createServer((_, response) => response.end("<!doctype html><title>another page</title>"));
  await new Promise((listening) => server.listen(0, "127.0.0.1", listening));
  const page = await open(browser, `http://127.0.0.1:${server.address().port}/`);
  const attempt = (url, options) => page.evaluate(async (url, options) => {
    try {
      const response = await fetch(url, options);
      return response.type === "opaque" ? "sent" : `read ${response.status}`;
    } catch { return "refused"; }
  }, url, options);
  const cut = { method: "POST", mode: "no-cors", body: JSON.stringify({ do: "link", between: [0, 1], cut: true }) };
  const results = [await attempt(`${lab}lab/stream`), await attempt(`${node}/v1/overview`)];
  if (results.some((result) => result !== "refused")) throw new Error(`another page could read: ${results}`);
  // The browser sends this request and hides the response. The lab must ignore it.
  await attempt(`${lab}lab/actions`, cut);
  await page.close();
  server.close();
}

/** Turns on access control, as `quorate user` does. */
async function protect(node) {
  const call = async (path, body) => {
    const response = await fetch(`${node}/v3/auth/${path}`, { method: "POST", body: JSON.stringify(body) });
    if (!response.ok) throw new Error(`${path}: ${await response.text()}`);
  };
  await call("user/add", { name: "root", password: "secret" });
  await call("user/grant", { user: "root", role: "root" });
  await call("user/add", { name: "ann", password: "secret" });
  await call("role/add", { name: "app" });
  await call("role/grant", { name: "app", perm: { permType: "READWRITE", key: btoa("app/"), range_end: btoa("app0") } });
  await call("user/grant", { user: "ann", role: "app" });
  await call("enable", {});
}

/** The page with the data, and another client of the same node. Names and values have one character for each byte. */
class DataPage {
  static async open(browser, node) {
    const data = Object.assign(new DataPage(), { node, page: await open(browser, `${node}/console/data.html#default`) });
    await data.page.waitForSelector("#data:not([hidden])");
    return data;
  }

  async post(path, body) {
    const response = await fetch(this.node + path, { method: "POST", body: JSON.stringify(body) });
    ok(response.ok, path);
    return response.json();
  }

  async redis(args, database = 15, keyspace = "redis") {
    const command = args.map((arg) => ({ base64: btoa(arg) }));
    const { result } = await this.post(`/v1/keyspaces/${keyspace}/commands?database=${database}`, command);
    return typeof result === "string" ? Buffer.from(result).toString("latin1") : result?.base64 ? atob(result.base64) : result;
  }

  until = (condition, ...args) => this.page.waitForFunction(condition, { ...WAIT, polling: 20 }, ...args);
  text = (selector) => this.page.$eval(selector, (element) => element.value || element.textContent);
  fill = (selector, text) => this.page.$eval(selector, (field, text) => { field.value = text; }, text);
  names = () => this.page.$$eval("#keys button", (buttons) => buttons.map(({ textContent }) => textContent));

  /** The page stays at the database that was selected last. */
  async search(keyspace, prefix) {
    await this.fill("#prefix", prefix);
    if (await this.text("#keyspace") === keyspace) await this.page.$eval("#search .main", (button) => button.click());
    else await this.page.select("#keyspace", keyspace);
  }

  /** Waits for the end of a search, and returns the names. */
  async found() {
    await this.until(() => document.querySelector("#searching").hidden && (document.querySelector("#keys tr") || document.querySelector("#message").textContent));
    return this.names();
  }

  async openKey(keyspace, prefix, name = prefix) {
    await this.search(keyspace, prefix);
    deepEqual(await this.found(), [name]);
    await this.page.$eval("#keys button", (button) => button.click());
    await this.until(() => !document.querySelector("#detail").hidden);
  }

  /** Presses a button, and returns the message. */
  async press(selector) {
    await this.page.$eval(selector, (button) => {
      document.querySelector("#message").textContent = "";
      button.click();
    });
    await this.until(() => document.querySelector("#message").textContent);
    return this.text("#message");
  }

  async save(text) {
    if (text !== undefined) await this.fill("textarea", text);
    return this.press("#actions .main");
  }

  async create(name, value) {
    await this.page.$eval("#add", (button) => button.click());
    await this.fill("[aria-label=Key]", name);
    return this.save(value);
  }

  /** Clicks the first element below `scope` that contains this text, as soon as there is one. */
  async choose(scope, text) {
    await this.until((scope, text) => {
      const found = [...document.querySelectorAll(scope)].find((element) => element.textContent.includes(text));
      (found?.querySelector("button") ?? found)?.click();
      return found;
    }, scope, text);
  }

  /** Runs a line in the command box, and returns what the page shows for it. */
  async run(line) {
    await this.fill("#command", line);
    await this.page.$eval("#run", (form) => form.requestSubmit());
    await this.until(() => document.querySelector("#replies pre").textContent !== "…");
    return this.text("#replies pre");
  }

  /** Opens the preview of a deletion, and returns its text. */
  async preview(pattern) {
    await this.fill("#prefix", pattern);
    await this.page.$eval("#delete", (button) => button.click());
    await this.page.waitForSelector("#deletion:not([hidden]) .danger", WAIT);
    return this.text("#deletion");
  }

  /** Confirms the preview, and waits for this message. */
  async confirm(text) {
    await this.page.$eval("#deletion .danger", (button) => button.click());
    await shows(this.page, "message", text);
  }

  /** Presses Delete, and returns the question. */
  async remove(agrees) {
    const asked = new Promise((asked) => this.page.once("dialog", async (dialog) => {
      await (agrees ? dialog.accept() : dialog.dismiss());
      asked(dialog.message());
    }));
    const last = "#actions button:last-child";
    await (agrees ? this.press(last) : this.page.$eval(last, (button) => button.click()));
    return asked;
  }
}

async function editsEtcdKeys(data) {
  await data.search("default", "greeting");
  await data.found();
  match(await data.create("greeting", "hello"), /greeting is saved/);
  await isAccessible(data.page);
  match(await data.create("greeting", "other"), /exists already/);
  await data.openKey("default", "greeting");
  deepEqual(await data.text("textarea"), "hello");
  match(await data.remove(true), /Delete greeting from keyspace default\?\s+It holds 5 bytes/);
  match(await data.text("#message"), /greeting is deleted/);

  const [key, { ID: lease }] = [btoa("bin\xff"), await data.post("/v3/lease/grant", { TTL: 3600 })];
  await data.post("/v3/kv/put", { key, value: btoa("\0\xfe"), lease });
  await data.openKey("default", "bin", "bin\\xff");
  match(await data.save("\\x00\\xfd"), /is saved/);
  const { kvs: [pair] } = await data.post("/v3/kv/range", { key });
  deepEqual([atob(pair.value), pair.lease], ["\0\xfd", lease]);
  await data.post("/v3/kv/deleterange", { key });
  match(await data.save(), /Nothing was changed/);
  deepEqual((await data.post("/v3/kv/range", { key })).kvs, undefined);
}

async function editsRedisKeys(data) {
  await data.redis(["MSET", "java:\xac\xed", "1", "a[b]*\\n", "1", "ab", "1", "app/a", "1"]);
  await data.openKey("redis", "a[b]\\x2a\\", "a[b]*\\n");
  await data.page.select("#database", "15");
  await data.openKey("redis", "java:\\xac", "java:\\xac\\xed");
  await data.redis(["SET", "java:\xac\xed", "2"]);
  match(await data.save("3"), /Nothing was changed/);
  deepEqual(await data.redis(["GETDEL", "java:\xac\xed"]), "2");
  match(await data.save(), /Nothing was changed/);
  deepEqual(await data.redis(["EXISTS", "java:\xac\xed"]), 0);
  match(await data.create("ab", "2"), /exists already/);
  match(await data.create("new", "2"), /new is saved/);
  deepEqual(await data.redis(["MGET", "ab", "new"]), ["1", "2"]);
}

async function keepsValues(data) {
  const values = ["a\r\nb", "a\rb", "a\r\nb\nc", "\xef\xbb\xbfa", "a\0b", "\\x41\xff", "\\x41", "\n\xc3\xa4\n", "", "00014"];
  for (const value of values) {
    await data.redis(["SET", "value", value, "EX", "3600"]);
    await data.openKey("redis", "value");
    match(await data.save(`${await data.page.$eval("textarea", (field) => field.value)}!`), /is saved/);
    deepEqual(await data.redis(["GET", "value"]), `${value}!`);
    ok(await data.redis(["TTL", "value"]) > 0);
  }
  await data.redis(["HSET", "ids", "a", "00014", "b", "248480010225057793"]);
  await data.openKey("redis", "ids");
  for (const field of [/a00014/, /b248480010225057793/]) match(await data.text("#content"), field);
  await data.redis(["SETRANGE", "large", "100000", "x"]);
  await data.openKey("redis", "large");
  deepEqual(await data.text("#actions"), "Delete …");
}

async function asksBeforeDeleting(data) {
  await data.redis(["ZADD", "board", "1", "ann", "2", "bob"]);
  await data.openKey("redis", "board");
  match(await data.remove(false), /Delete board from database 15 of keyspace redis\?\s+It holds a sorted set with 2 members/);
  await data.redis(["ZADD", "board", "3", "eve"]);
  await data.remove(true);
  match(await data.text("#message"), /Nothing was changed/);
  deepEqual(await data.redis(["ZCARD", "board"]), 3);
  await data.openKey("redis", "board");
  await data.remove(true);
  deepEqual(await data.redis(["EXISTS", "board"]), 0);
  const many = Array.from({ length: 150 }, (_, at) => `e${at}`);
  for (const [create, ...changes] of [
    [["RPUSH", "same-list", ...many], ["LSET", "same-list", "149", "other"]],
    [["HSET", "same-hash", "a", "1"], ["HSET", "same-hash", "a", "2"]],
    [["SADD", "same-set", "a", "b"], ["SREM", "same-set", "a"], ["SADD", "same-set", "c"]],
    [["ZADD", "same-zset", "1", "a"], ["ZADD", "same-zset", "2", "a"]],
  ]) {
    await data.redis(create);
    await data.openKey("redis", create[1]);
    for (const change of changes) await data.redis(change);
    await data.remove(true);
    deepEqual(await data.redis(["DEL", create[1]]), 1, `${create[1]} was deleted although it had changed`);
  }
  await data.redis(["LB.CREATE", "weekly"]);
  await data.redis(["LB.ADD", "weekly", "1", "ann"]);
  await data.search("redis", "weekly");
  await data.found();
  await data.page.$eval("#keys button", (button) => button.click());
  await data.until(() => !document.querySelector("#detail").hidden);
  match(await data.remove(false), /leaderboard with 1 player/);
}

/** An operator finds a session in the tree, and corrects one of its fields while the application changes another. */
async function correctsSession(data) {
  const cart = (quantity) => `{"order":248480010225057793,"price":1.10,"items":[{"name":"a, \\"b\\"","quantity":${quantity}}],"notes":{}}`;
  await data.redis(["HSET", "session:web:ann", "cart", cart(1), "seen", "1"]);
  await data.redis(["EXPIRE", "session:web:ann", "3600"]);
  await data.redis(["HEXPIRE", "session:web:ann", "1800", "FIELDS", "1", "cart"]);
  await data.redis(["MSET", "session:web:bob", "1", "session:app/eve", "1"]);
  await data.page.$eval("#all", (button) => button.click());
  await data.choose("#tree summary", "session: 3");
  await shows(data.page, "tree", "app/ 1");
  await data.choose("#tree summary", "web: 2");
  deepEqual((await data.found()).sort(), ["session:web:ann", "session:web:bob"]);

  await data.choose("#keys tr", "session:web:ann");
  await shows(data.page, "key", "session:web:ann");
  await data.choose(".elements tr", "cart");
  const shown = await data.text("#element textarea");
  match(shown, /^{\n {2}"order": 248480010225057793,\n {2}"price": 1\.10,\n/);
  await looksRight(data.page, "data");
  await data.fill("#element textarea", shown.replace("{}", "{"));
  match(await data.press("#element .main"), /Nothing was changed, because the value is not JSON/);
  await data.redis(["HSET", "session:web:ann", "seen", "2"]);
  await data.fill("#element textarea", shown.replace('"quantity": 1', '"quantity": 2'));
  match(await data.press("#element .main"), /The field is saved/);
  deepEqual(await data.redis(["HMGET", "session:web:ann", "cart", "seen"]), [cart(2), "2"]);
  ok(await data.redis(["TTL", "session:web:ann"]) > 1800);
  ok((await data.redis(["HTTL", "session:web:ann", "FIELDS", "1", "cart"]))[0] > 0);

  await data.choose(".elements tr", "seen");
  await data.redis(["HSET", "session:web:ann", "seen", "3"]);
  match(await data.press("#element .main"), /Nothing was changed/);
  deepEqual(await data.redis(["HGET", "session:web:ann", "seen"]), "3");
}

async function editsCollections(data) {
  const submit = async (first, value) => {
    if (first) await data.fill("#element input", first);
    await data.fill("#element textarea", value);
    return data.press("#element .main");
  };
  const add = async (first, value) => {
    await data.choose("#content .row > button", "New ");
    return submit(first, value);
  };
  const remove = async (row) => {
    await data.choose(".elements tbody tr", row);
    data.page.once("dialog", (dialog) => dialog.accept());
    match(await data.press("#element .row button:nth-last-child(2)"), /is removed/);
  };
  // What to create, the row to change and its new value, the new element, the row to remove, and the result.
  for (const [create, [row, value], added, removed, read, expect] of [
    [["RPUSH", "my-list", "a", "b", "a"], ["1b", "c"], ["", "d"], "2a", ["LRANGE", "0", "-1"], ["a", "c", "d"]],
    [["SADD", "my-set", "aa", "bb"], ["bb", "cc"], ["", "dd"], "aa", ["SMISMEMBER", "aa", "bb", "cc", "dd"], [0, 0, 1, 1]],
    [["ZADD", "my-zset", "1", "aa", "2", "bb"], ["bb", "2.5"], ["cc", "3"], "aa", ["ZMSCORE", "aa", "bb", "cc"], [null, "2.5", "3"]],
    [["HSET", "my-hash", "aa", "1", "bb", "2"], ["bb", "3"], ["cc", "4"], "aa", ["HMGET", "aa", "bb", "cc"], [null, "3", "4"]],
    [["XADD", "my-stream", "1-1", "aa", "1"], [], ["bb", "2"], "aa: 1", ["XLEN"], 1],
  ]) {
    await data.redis(create);
    await data.openKey("redis", create[1]);
    if (row) {
      await data.choose(".elements tbody tr", row);
      match(await submit("", value), /is saved/);
    }
    match(await add(...added), /is added/);
    await remove(removed);
    deepEqual(await data.redis([read[0], create[1], ...read.slice(1)]), expect);
  }
  await data.openKey("redis", "my-hash");
  match(await add("bb", "5"), /exists already/);

  await data.redis(["ZADD", "my-zset", ...Array.from({ length: 250 }, (_, at) => [`${at}`, `player-${at}`]).flat()]);
  await data.openKey("redis", "my-zset");
  await data.choose(".elements p", "More");
  await data.until(() => document.querySelectorAll(".elements tbody tr").length === 200);
  await data.page.$eval("#filter", (field) => { field.value = "*-?7"; field.form.requestSubmit(); });
  await data.until(() => document.querySelectorAll(".elements tbody tr").length === 9);
}

async function editsTimesToLive(data) {
  const expire = async (minutes) => {
    await data.fill("#expiry input", minutes);
    return data.press("#expiry button");
  };
  await data.redis(["SET", "token", "1"]);
  await data.openKey("redis", "token");
  match(await expire("30"), /token expires in 30 min/);
  deepEqual(Math.ceil(await data.redis(["TTL", "token"]) / 600), 3);
  match(await data.press("#expiry button:last-child"), /no longer expires/);
  deepEqual(await data.redis(["TTL", "token"]), -1);

  const key = btoa("token");
  const stored = async () => (await data.post("/v3/kv/range", { key })).kvs[0];
  await data.post("/v3/kv/put", { key, value: btoa("1") });
  await data.openKey("default", "token");
  match(await expire("30"), /token expires in 30 min/);
  deepEqual((await data.post("/v3/lease/timetolive", { ID: (await stored()).lease })).grantedTTL, "1800");
  data.page.once("dialog", (dialog) => dialog.accept());
  match(await data.press("#expiry button:last-child"), /no longer expires/);
  const { value, lease } = await stored();
  deepEqual([atob(value), lease], ["1", undefined]);
}

/** An operator deletes `tmp:*`. Only keys that the preview has counted are deleted. */
async function deletesByPattern(data) {
  const names = Array.from({ length: 1200 }, (_, at) => `tmp:${at}`);
  await data.redis(["MSET", ...[...names, "tmp:\xff", "tmpl", "my:tmp:1"].flatMap((name) => [name, "1"])]);
  await data.redis(["SET", "tmp:other-database", "1"], 14);
  await data.search("redis", "tmp:1?9");
  await data.page.select("#database", "15");
  deepEqual((await data.found()).length, 10);
  match(await data.preview("tmp:*"), /Delete 1,201 keys matching tmp:\* from keyspace redis\?1,201 in database 15\./);
  await looksRight(data.page, "deletion");
  await data.confirm("Nothing was deleted. Type 1201 first.");
  await data.redis(["SET", "tmp:later", "1"]);
  await data.fill("#deletion input", "1201");
  await data.confirm("Deleted 1,201 keys.");
  deepEqual((await data.redis(["KEYS", "*tmp*"])).sort(), ["my:tmp:1", "tmp:later", "tmpl"]);
  deepEqual(await data.redis(["EXISTS", "tmp:other-database"], 14), 1);

  // The folder has more keys than one request of the tree reads.
  const put = (name) => ({ request_put: { key: btoa(name) } });
  for (let at = 0; at < names.length; at += 100) await data.post("/v3/kv/txn", { success: names.slice(at, at + 100).map(put) });
  await data.post("/v3/kv/txn", { success: [put("/a/b"), put("zone/a")] });
  await data.search("default", "*:?99");
  deepEqual(await data.found(), [1, 2, 3, 4, 5, 6, 7, 8, 9].map((digit) => `tmp:${digit}99`));
  await shows(data.page, "tree", "/a/ 1tmp: 1,200zone/ 1");
  match(await data.preview("tmp:*5"), /Delete 120 keys/);
  await data.post("/v3/kv/put", { key: btoa("tmp:15"), value: btoa("changed") });
  await data.confirm("Deleted 119 of 120 keys.");
  await shows(data.page, "tree", "tmp: 1,081");
  await data.until(() => document.querySelector("#keys").textContent.startsWith("tmp:15"));
  deepEqual(await data.found(), ["tmp:15"]);
}

async function runsCommands(data) {
  await data.search("redis", "box");
  await data.page.select("#database", "15");
  deepEqual(await data.run(`rpush box "a b\\x00" 'c "d"' ä`), "(integer) 3");
  deepEqual(await data.run("LRANGE box 0 -1"), '1) a b\\x00\n2) c "d"\n3) ä');
  deepEqual(await data.run("INCRBY box-id 248480010225057793"), "(integer) 248480010225057793");
  match(await data.run("GET box"), /^WRONGTYPE/);
  match(await data.run('DEL "box'), /quotes do not match/);
  data.page.once("dialog", (dialog) => dialog.dismiss());
  match(await data.run("flushall"), /was not sent/);
  deepEqual(await data.redis(["LLEN", "box"]), 3);
}

/** Small steps make a search among a thousand keys as long as one among 200,000. */
async function searchesAllKeys(data) {
  await data.redis(["MSET", ...Array.from({ length: 1000 }, (_, id) => [`user:${id}:name`, "x"]).flat()]);
  await data.page.evaluate(() => {
    const { fetch } = window;
    window.fetch = (path, options) => {
      // The tree scans with other patterns.
      if (!String(options.body).includes(btoa("user:99*"))) return fetch(path, options);
      if (++window.steps === 3) document.querySelector("#stop").click();
      return fetch(path, { ...options, body: options.body.replace(/"COUNT",\d+/, '"COUNT",10') });
    };
    window.steps = 0;
  });
  await data.search("redis", "user:99");
  await data.found();
  match(await data.text("#message"), /has not seen all keys/);
  await data.page.$eval("#more", (button) => button.click());
  deepEqual((await data.found()).length, 11);
  ok(await data.page.evaluate("steps") > 60);
  await data.page.select("#database", "14");
  await data.search("redis", "user:");
  await data.found();
  deepEqual(await data.text("#message"), "There are no such keys in this database.");
}

async function editsWithoutLeader(data) {
  const redis = (...args) => data.redis(args, 1, "cart");
  await redis("SET", "note", "a", "EX", "3600");
  await data.openKey("cart", "note");
  match(await data.text("#content"), /no conditional writes/);
  match(await data.save("b"), /is saved/);
  deepEqual([await redis("GET", "note"), await redis("TTL", "note") > 0], ["b", true]);
  match(await data.create("note", "c"), /exists already/);
  await data.openKey("cart", "note");
  await redis("DEL", "note");
  match(await data.save(), /Nothing was changed/);

  await redis("HSET", "basket", "apples", "1");
  await data.openKey("cart", "basket");
  await data.choose(".elements tr", "apples");
  await data.fill("#element textarea", "2");
  match(await data.press("#element .main"), /is saved/);
  deepEqual(await redis("HGET", "basket", "apples"), "2");
  await data.preview("bask*");
  await data.confirm("Deleted 1 key.");

  await fetch(`${data.node}/v1/keyspaces/cart/siblings/document`, { method: "PUT", body: "a\r\nb" });
  await redis("EXPIRE", "document", "3600");
  await data.openKey("cart", "document");
  match(await data.save("a\nc"), /is saved/);
  deepEqual([await redis("HVALS", "document"), await redis("TTL", "document") > 0], [["a\r\nc"], true]);
}

async function createsAndDeletes(data) {
  const submit = async (form, fields, text) => {
    for (const [id, value] of Object.entries(fields)) await data.fill(`#${id}`, value);
    await data.page.$eval(`#${form} button`, (button) => button.click());
    await shows(data.page, "message", text);
  };
  const state = async () => (await (await fetch(`${data.node}/v1/keyspaces/team`)).json()).state;
  await data.page.$eval("#manage", (details) => { details.open = true; });
  await submit("create-keyspace", { "new-name": "team", "new-level": "causal" }, "level causal needs");
  await submit("create-keyspace", { "new-data": "redis", "new-select": "9" }, "Created keyspace team.");
  await submit("delete-keyspace", { "delete-name": "cart" }, "Nothing was changed");
  deepEqual(await state(), "serving");
  await submit("delete-keyspace", { "delete-name": "team" }, "Deleted keyspace team.");
  deepEqual(await state(), "deleted");
}

async function showsOnePrefix(data) {
  await data.page.reload();
  await data.page.waitForSelector("#sign-in");
  await data.fill("[name=name]", "ann");
  await data.fill("[name=password]", "secret");
  await data.page.$eval("#sign-in button", (button) => button.click());
  await data.until(() => document.querySelector("#prefix")?.value === "app/");
  await data.openKey("redis", "app/", "app/a");
  await data.page.select("#database", "15");
  await data.openKey("redis", "app/", "app/a");
  match(await data.save("2"), /is saved/);
  await data.search("redis", "a");
  // `SCAN` leaves out the other keys that begin with "a". A range of etcd keys is refused as a whole.
  deepEqual(await data.found(), ["app/a"]);
  deepEqual(await data.run("GET app/a"), "2");
  match(await data.run("GET ab"), /^NOPERM/);
  await data.search("default", "a");
  await shows(data.page, "tree", "app/");
  deepEqual(await data.found(), []);
  match(await data.text("#message"), /no permission .* You may read keys that begin with app\//);
}

/** The map shows the shards, a finding has a fix and a guide, and a connection that hangs hides all of it. */
async function showsFindings(browser, node) {
  const page = await open(browser, `${node}/`);
  await page.waitForSelector("#maps .scrolls", WAIT);
  await page.focus("#maps .scrolls");
  await page.keyboard.press("ArrowRight");
  await shows(page, "maps", "Shard 0: ");
  await page.waitForFunction(() => document.querySelector("#maps .leads").getAttribute("d").split("M").length === 5, WAIT);
  const fill = (key) => fetch(`${node}/v1/keyspaces/small/commands`, { method: "POST", body: JSON.stringify(["SETRANGE", key, 1_000_000, "x"]) });
  ok((await fill("a")).ok);
  const refused = setInterval(() => fill("b").then((response) => response.text()), 500);
  await page.waitForSelector(".finding.critical a[href$=memory-full]", WAIT);
  await shows(page, "findings", "Guide: memory-full");
  match(await page.$eval("#heading", ({ className }) => className), /bad/);
  ok(await page.$(".finding.critical .step code"));
  await shows(page, "events", "The incident continues.");
  await isAccessible(page);
  const guide = await page.$eval(".finding a[href$=memory-full]", ({ href }) => href);
  clearInterval(refused);

  // The stream stays open, but brings nothing more. The page waits a tenth of its usual time.
  await page.evaluate(() => {
    const { setTimeout } = window;
    window.setTimeout = (action, ms) => setTimeout(action, ms / 10);
    window.fetch = (_, { signal }) => new Promise((_, reject) => signal.addEventListener("abort", reject));
  });
  await shows(page, "heading", "does not respond to this page");
  ok(await page.$("#overview[hidden]"));
  await page.goto(guide);
  await shows(page, "memory-full", "OOM");
  await page.close();
  console.log("console: shows shards and findings, and notices a silent node");
}

/** Runs in the page. It adds a past to the node's responses, because a real one would take an hour. */
function addPast(since) {
  const traffic = (period_s, rate, p50_us) => ({ period_s, requests: rate * period_s, failures: 0, p50_us, p99_us: p50_us && 4 * p50_us });
  const calm = { recent: traffic(60, 200, 900), usual: traffic(900, 210, 1000), slow_since_unix_s: null, failing_since_unix_s: null, silent_since_unix_s: null };
  const users = [
    ...Array.from({ length: 8 }, (_, at) => ({ ...calm, name: `app-${at}` })),
    { ...calm, name: "nightly", recent: traffic(60, 0, null), silent_since_unix_s: since },
    { ...calm, name: "shop", recent: traffic(60, 20, 370_000), slow_since_unix_s: since },
    { ...calm, name: "mailer", recent: { ...traffic(60, 8, null), failures: 479 }, usual: null, failing_since_unix_s: since },
  ];
  const history = (step_s, length) => Array.from({ length }, (_, at) => since + 600 - (length - at) * step_s).map((unix_s, at) => {
    const isSlow = unix_s >= since;
    const requests = step_s * (1800 + at % 7 * 20);
    return { unix_s, period_s: step_s, requests, failures: isSlow ? 8 * step_s : 0, p50_us: 900, p99_us: isSlow ? 1_480_000 : 4000, memory_bytes: step_s > 60 ? null : 2e8 + at * 1e6 };
  }).filter((_, at) => at < 20 || at === 23 || at > 26);

  const { fetch } = window;
  window.fetch = async (path, options) => {
    if (path.endsWith("period=hour")) return Response.json({ step_s: 60, points: history(60, 60) });
    if (path.endsWith("period=day")) return Response.json({ step_s: 600, points: history(600, 144) });
    const overview = await (await fetch("/v1/overview", options)).json();
    const event = new TextEncoder().encode(`data: ${JSON.stringify({ ...overview, health: { ...overview.health, users } })}\n\n`);
    return new Response(new ReadableStream({ start: (stream) => { setInterval(() => stream.enqueue(event), 500); } }));
  };
}

/** An operator sees since when which application is slow. */
async function findsSlowUser(browser, node) {
  const since = Math.floor(Date.now() / 60_000) * 60 - 600;
  const page = await open(browser, "about:blank");
  await page.evaluateOnNewDocument(addPast, since);
  await page.goto(`${node}/console/`, { waitUntil: "domcontentloaded" });
  const time = await page.evaluate((since) => new Date(since * 1000).toLocaleTimeString("en-GB"), since);
  await shows(page, "users", `shopslow since ${time}`);
  const rows = await page.$$eval("#users tr", (rows) => rows.map(({ textContent }) => textContent));
  match(rows[0], /^mailerfailing since .*99 %/);
  match(rows[1], /^shop.*20usually 210.*370 msusually 1\.0 ms1\.5 susually 4\.0 ms$/);
  match(rows[2], /^nightlysilent since/);

  await shows(page, "charts", "p99 1.5 s");
  ok(await page.$(`#charts [aria-label^="Latency: the highest value was 1.5 s"][aria-label$="${time}."]`));
  await looksRight(page, "overview");
  await page.click("#more-users");
  await shows(page, "users", "app-7");
  // The day has no memory, as for a tenant.
  await page.select("#period", "day");
  await page.waitForSelector("#charts figure[hidden]", WAIT);
  await page.close();
  console.log("console: shows since when which application is slow");
}

/** Holds back the next response for a path that contains `part`. The result delivers it, and waits for its effect. */
async function delayResponse(page, part) {
  await page.evaluate((part) => {
    const { fetch } = window;
    window.deliver = undefined;
    window.fetch = async (path, options) => {
      if (!path.includes(part)) return fetch(path, options);
      window.fetch = fetch;
      const response = await fetch(path, options);
      const text = await response.text();
      await new Promise((deliver) => { window.deliver = deliver; });
      return Object.assign(response, { text: async () => text, json: async () => JSON.parse(text) });
    };
  }, part);
  return async () => {
    await page.waitForFunction(() => window.deliver, WAIT);
    await page.evaluate(() => new Promise((done) => { window.deliver(); setTimeout(done); }));
  };
}

/** The result of the search arrives in the middle of a click. */
async function opensSaga(page) {
  await shows(page, "sagas", "tour-");
  await page.type("#text", "lamp");
  const deliver = await delayResponse(page, "search=lamp");
  await page.click("#search button");
  await page.hover("#sagas button");
  await page.mouse.down();
  await deliver();
  await page.mouse.up();
  await shows(page, "moments", "reserve: undone");
}

/** An operator finds out why an order has failed, and what its steps sent and got. */
async function explainsFailure(page, node) {
  const order = '{"item":"sofa","amount":900,"customer":248480010225057793}';
  ok((await fetch(`${node}/v1/sagas/tour?id=order-7&wait=30`, { method: "POST", body: order })).ok);
  ok((await fetch(`${node}/v1/sagas/tour?id=order-8&wait=30`, { method: "POST", body: '{"item":"cup","amount":1}' })).ok);
  const submit = (fields) => page.evaluate((fields) => {
    for (const [id, value] of Object.entries(fields)) document.getElementById(id).value = value;
    document.getElementById("search").requestSubmit();
  }, fields);

  await submit({ text: "order-", period: "600" });
  await shows(page, "counts", "2 in all0 running0 compensating1 completed1 compensated0 need an operator");
  await page.$eval("#counts button:nth-child(5)", (button) => button.click());
  await page.waitForFunction(() => document.querySelectorAll("#sagas button").length === 1, WAIT);
  await page.$eval("#sagas button", (button) => button.click());
  await shows(page, "saga", "order-7");
  await shows(page, "why", "charge refused");
  await shows(page, "calls", '/lab/shop/charge{\n  "amount": 900,\n  "customer": 248480010225057793,');
  await shows(page, "calls", "/lab/shop/reserve{");
  match(await page.$eval("#calls", ({ textContent }) => textContent), /reserve undone.*Result{.*charge refused.*Result.*not enough money.*confirm not called/s);
  await looksRight(page, "saga");

  await page.select("#period", "between");
  await submit({ until: "2020-01-01T00:00" });
  await shows(page, "counts", "0 in all");
  await submit({ from: "2020-01-01T00:00", until: "" });
  await shows(page, "counts", "2 in all");
  await submit({ from: "2999-01-01T00:00" });
  await shows(page, "counts", "0 in all");
}

/** A response that arrives late must not replace a newer one. */
async function ignoresLateResponses(page, node) {
  const first = await page.$eval("#saga", (title) => title.textContent);
  const { definition, input } = await (await fetch(`${node}/v1/sagas/${first}`)).json();
  const started = await fetch(`${node}/v1/sagas/${definition}?id=second`, { method: "POST", body: JSON.stringify(input) });
  ok(started.ok, await started.text());
  const search = (text) => page.$eval("#text", (field, text) => { field.value = text; field.form.requestSubmit(); }, text);
  const press = (id) => page.$$eval("#sagas button", (all, id) => all.find((button) => button.textContent === id).click(), id);

  const deliverList = await delayResponse(page, "search=nothing");
  await search("nothing");
  await search("");
  await shows(page, "sagas", "second");
  await deliverList();
  match(await page.$eval("#sagas", (table) => table.textContent), /second/);

  const deliverSaga = await delayResponse(page, `/v1/sagas/${first}`);
  await press(first);
  await press("second");
  await shows(page, "saga", "second");
  await deliverSaga();
  deepEqual(await page.$eval("#saga", (title) => title.textContent), "second");
}

/** The focus stays with its lock while other rows come and go. */
async function releasesLock(page, node) {
  const post = async (path, body) => (await fetch(node + path, { method: "POST", body: JSON.stringify(body) })).json();
  const { ID: lease } = await post("/v3/lease/grant", { TTL: 600 });
  const lock = async (name) => {
    const { key } = await post("/v3/lock/lock", { name: btoa(name), lease });
    await shows(page, "locks", name);
    return key;
  };
  const [gone, chosen] = [await lock("row-c"), await lock("row-d")];
  await page.$$eval("#locks tr", (rows) => rows.find((row) => row.textContent.startsWith("row-d")).querySelector("button").focus());
  await post("/v3/lock/unlock", { key: gone });
  const keys = [await lock("row-a"), await lock("row-b"), chosen];
  match(await page.evaluate(() => document.activeElement.closest("tr")?.textContent ?? "the focus is lost"), /^row-d/);
  page.once("dialog", (dialog) => dialog.accept());
  await page.keyboard.press("Enter");
  await shows(page, "message", "row-d is released");
  deepEqual(await Promise.all(keys.map(async (key) => "kvs" in await post("/v3/kv/range", { key }))), [true, true, false]);
}

async function showsServices(browser, node) {
  const page = await open(browser, `${node}/console/services.html`);
  await opensSaga(page);
  await isAccessible(page);
  await ignoresLateResponses(page, node);
  await explainsFailure(page, node);
  await releasesLock(page, node);
  await page.close();
  console.log("console: finds an order, shows why it has failed, and releases a lock");
}

async function main(browser) {
  const page = await open(browser, lab);
  for (const node of [0, 1, 2]) await gives(page, node, Array(4).fill("reads and writes"));
  await isAccessible(page);
  const node = await page.$eval("#overview-link", (link) => link.href.replace(/\/$/, ""));
  await attack(browser, node);
  if (await page.$(".link.cut")) throw new Error("another page has cut a link");

  // A node that leads nothing, so that its keyspaces do what their levels promise.
  const follower = await page.waitForSelector(".node.follower", WAIT);
  const alone = await follower.evaluate(({ id }) => Number(id.replace("node-", "")));
  const links = await page.$$eval(".link", (links, alone) => links.map(({ id }) => id).filter((id) => id.includes(`-${alone}`)), alone);
  const second = await page.$(`#${links[1]}`);
  for (const state of [".cut", ":not(.cut)", ".cut"]) {
    await page.click(`#${links[0]}`);
    await page.waitForSelector(`#${links[0]}${state}`);
  }
  await shows(page, "situation", "One cut link is not a partition");
  ok(await second.evaluate((link) => link.isConnected), "an update has replaced a link");
  await second.evaluate((link) => link.focus());
  await page.keyboard.press("Enter");
  await gives(page, alone, ["refuses", "reads only", "writes", "reads only"]);
  console.log("lab: a node that is cut off does what each level promises");
  await page.click("#check");
  // The check goes on without the request that has started it.
  await page.waitForSelector("#verdict[class]", WAIT);
  await page.reload({ waitUntil: "domcontentloaded" });
  await shows(page, "verdict", "no client saw anything that its keyspace forbids");
  console.log(`lab: ${await page.$eval("#verdict", (verdict) => verdict.textContent)}`);
  const proof = await open(browser, await page.$eval("#details a", (link) => link.href));
  await shows(proof, "why", "order");
  await proof.close();
  const experiment = await page.evaluate(async () => (await fetch("lab/experiment.json")).json());
  const names = experiment.method.map(({ name }) => name.split(" between")[0]);
  deepEqual(names, ["cut the link", "repair the link", "cut the link", "cut the link", "check what the clients saw"]);

  await shows(page, "next-step", "Cut off");
  await page.click("#next-step");
  await shows(page, "situation", "This is a partition");
  await shows(page, "strips", "refuses");
  await page.click("#heal");
  await shows(page, "situation", "All links work");
  console.log("lab: the suggested click shows a partition");

  await tour(page);

  const overview = await open(browser, `${node}/`, "dark");
  await shows(overview, "heading", "3 of 3 nodes up.");
  await overview.waitForSelector("#heading.good", WAIT);
  await shows(overview, "users", "without a login");
  await shows(overview, "charts", "p99");
  await shows(overview, "keyspaces", "balance");
  await isAccessible(overview);
  await findsSlowUser(browser, node);
  const data = await DataPage.open(browser, single);
  for (const check of [editsEtcdKeys, editsRedisKeys, keepsValues, asksBeforeDeleting]) await check(data);
  for (const check of [correctsSession, editsCollections, editsTimesToLive, deletesByPattern, runsCommands]) await check(data);
  console.log("console: corrects a field of a session, deletes tmp:*, and runs commands");
  for (const check of [searchesAllKeys, editsWithoutLeader]) await check(data);
  await showsFindings(browser, single);
  await data.page.bringToFront();
  await createsAndDeletes(data);
  await protect(single);
  await showsOnePrefix(data);
  await data.page.close();
  console.log("console: finds keys, keeps their bytes, and overwrites nothing");
  await showsServices(browser, node);
  await protect(node);
  await overview.bringToFront();
  await overview.reload();
  await overview.waitForSelector("#sign-in:not([hidden])");
  await overview.type("[name=name]", "root");
  await overview.type("[name=password]", "wrong");
  await overview.keyboard.press("Enter");
  await shows(overview, "refusal", "authentication failed");
  await overview.$eval("[name=password]", (field) => { field.value = ""; });
  await overview.type("[name=password]", "secret");
  await overview.keyboard.press("Enter");
  await shows(overview, "who", "signed in as root");
  await shows(overview, "keyspaces", "balance");
  console.log("console: shows the cluster, and asks for a password when access control is on");
}

// This script ends with the test that has started it. Chromium ends when its pipe closes.
const parent = process.ppid;
setInterval(() => process.ppid === parent || process.exit(1), 500).unref();

puppeteer.launch({ executablePath: "/usr/bin/chromium", pipe: true, args: ["--no-sandbox"] }).then(async (browser) => {
  await main(browser).finally(() => browser.close());
}).catch((error) => {
  console.error(error);
  process.exit(1);
});
