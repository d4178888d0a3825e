// Each function lets a library do its main job: once in peace, and once while the leader is killed. Arguments: the ports
// of the nodes for Redis clients.

const assert = require('node:assert');
const { default: Redis } = require('ioredis');

const ports = process.argv.slice(1).map(Number).filter(Boolean);
const client = (node = 0) => new Redis({ port: ports[node % ports.length] }).on('error', () => {});

// Asks a node with a connection of its own.
const ask = async (port, ...command) => {
  const redis = new Redis({ port, maxRetriesPerRequest: 1, retryStrategy: () => null });
  redis.on('error', () => {});
  try {
    return await redis.call(...command);
  } finally {
    redis.disconnect();
  }
};
const isLeader = async (port) => (await ask(port, 'ROLE'))[0] === 'master';

// Kills the process of the last node that leads, which is restarted after a few seconds.
const killLeader = async () => {
  for (const port of [...ports].reverse()) {
    if (await isLeader(port)) {
      const info = await ask(port, 'INFO', 'server');
      process.kill(Number(/process_id:(\d+)/.exec(info)[1]), 'SIGKILL');
      return;
    }
  }
};

const jobs = {
  async ioredis() {
    const redis = client();
    redis.defineCommand('add', { numberOfKeys: 1, lua: "return redis.call('INCRBY', KEYS[1], ARGV[1])" });
    assert.deepEqual([await redis.add('ioredis', 3), await redis.add('ioredis', 3)], [3, 6]);
  },

  async redis() {
    const redis = await require('redis').createClient({ url: `redis://127.0.0.1:${ports[0]}` }).connect();
    assert.equal(await redis.evalSha(await redis.scriptLoad('return 7')), 7);
  },

  async 'rate-limiter-flexible'() {
    const { RateLimiterRedis } = require('rate-limiter-flexible');
    const limiter = new RateLimiterRedis({ storeClient: client(), points: 5, duration: 60 });
    const results = await Promise.allSettled(Array.from({ length: 9 }, () => limiter.consume('user')));
    assert.equal(results.filter((result) => result.status === 'fulfilled').length, 5);
  },

  async 'rate-limit-redis'() {
    const redis = client();
    const { RedisStore } = require('rate-limit-redis');
    const store = new RedisStore({ sendCommand: (...command) => redis.call(...command) });
    store.init({ windowMs: 60000 });
    await store.increment('user');
    assert.equal((await store.increment('user')).totalHits, 2);
  },

  async redlock() {
    const Redlock = require('redlock');
    const locks = new Redlock([client()], { retryCount: 0 });
    const lock = await locks.lock('redlock', 3000);
    await assert.rejects(locks.lock('redlock', 3000));
    await lock.unlock();
  },

  async 'redis-semaphore'() {
    const { Mutex, Semaphore } = require('redis-semaphore');
    for (const lock of [new Mutex(client(), 'mutex'), new Semaphore(client(1), 'semaphore', 2)]) {
      await lock.acquire();
      await lock.release();
    }
  },

  async bottleneck() {
    const Bottleneck = require('bottleneck');
    const limiter = new Bottleneck({ datastore: 'ioredis', clientOptions: { port: ports[0] }, maxConcurrent: 2 });
    assert.equal(await limiter.schedule(async () => 5), 5);
  },

  async bull() {
    const Bull = require('bull');
    const settings = { lockDuration: 4000, stalledInterval: 2000 };
    const queue = new Bull('bull', { redis: { port: ports[0] }, settings });
    queue.on('error', () => {});
    queue.process(async (job) => job.data.number * 2);
    const jobs = await Promise.all([1, 2, 3].map((number) => queue.add({ number })));
    assert.deepEqual(await Promise.all(jobs.map((job) => job.finished())), [2, 4, 6]);
  },

  async 'bee-queue'() {
    const Bee = require('bee-queue');
    const queue = new Bee('bee', { redis: { port: ports[0] } });
    queue.process(async (job) => job.data.number * 2);
    const result = new Promise((resolve) => queue.on('job succeeded', (_, value) => resolve(value)));
    await queue.createJob({ number: 4 }).save();
    assert.equal(await result, 8);
  },

  async 'node-resque'() {
    const { Queue, Worker } = require('node-resque');
    const connection = () => ({ redis: client() });
    // Workers of earlier attempts are still there.
    const name = `resque-${Date.now()}`;
    const done = new Promise((resolve) => {
      const jobs = { add: { perform: async (a, b) => resolve(a + b) } };
      const worker = new Worker({ connection: connection(), queues: [name], timeout: 50 }, jobs);
      worker.connect().then(() => worker.start());
    });
    const queue = new Queue({ connection: connection() });
    await queue.connect();
    await queue.enqueue(name, 'add', [1, 2]);
    assert.equal(await done, 3);
  },

  async rsmq() {
    const RSMQ = require('rsmq');
    const queue = new RSMQ({ port: ports[0] });
    await queue.createQueueAsync({ qname: 'rsmq' });
    await queue.sendMessageAsync({ qname: 'rsmq', message: 'hello' });
    assert.equal((await queue.receiveMessageAsync({ qname: 'rsmq' })).message, 'hello');
  },

  async keyv() {
    const { default: KeyvRedis } = require('@keyv/redis');
    const Keyv = require('keyv').default ?? require('keyv');
    const store = new Keyv({ store: new KeyvRedis(`redis://127.0.0.1:${ports[0]}`) });
    await store.set('a', { b: 1 }, 60000);
    assert.deepEqual([await store.get('a'), await store.delete('a'), await store.get('a')], [{ b: 1 }, true, undefined]);
  },

  async 'connect-redis'() {
    const { RedisStore } = await import('connect-redis');
    const store = new RedisStore({ client: await require('redis').createClient({ url: `redis://127.0.0.1:${ports[0]}` }).connect() });
    await store.set('id', { cookie: {}, user: 'ann' });
    assert.equal((await store.get('id')).user, 'ann');
    await store.destroy('id');
  },

  async 'graphql-redis-subscriptions'() {
    const { RedisPubSub } = require('graphql-redis-subscriptions');
    const [one, other] = [0, 1].map((node) => new RedisPubSub({ publisher: client(node), subscriber: client(node) }));
    const received = new Promise((resolve) => one.subscribe('news', resolve).then(() => other.publish('news', { text: 'x' })));
    assert.deepEqual(await received, { text: 'x' });
  },

  // A message to a room reaches a client of another server.
  async 'socket.io'() {
    const { Server } = require('socket.io');
    const { createAdapter } = require('@socket.io/redis-adapter');
    const servers = await Promise.all([0, 1].map(async (node) => {
      const server = new Server(0, { adapter: createAdapter(client(node), client(node)) });
      server.on('connection', (socket) => socket.join('room'));
      return server;
    }));
    const port = servers[0].httpServer.address().port;
    const socket = require('socket.io-client').io(`http://127.0.0.1:${port}`);
    await new Promise((resolve) => socket.on('connect', resolve));
    const received = new Promise((resolve) => socket.on('news', resolve));
    while ((await servers[1].in('room').fetchSockets()).length === 0);
    servers[1].to('room').emit('news', 'hello');
    assert.equal(await received, 'hello');
    socket.close();
  },

  async bullmq() {
    const { Queue, QueueEvents, Worker } = require('bullmq');
    const port = (await isLeader(ports[0])) ? ports[1] : ports[0];
    const connection = { port, maxRetriesPerRequest: null };
    const prefix = 'bull';
    const queue = new Queue('bullmq', { connection, prefix });
    const events = new QueueEvents('bullmq', { connection, prefix });
    await events.waitUntilReady();
    const work = async (job) => {
      await new Promise((resolve) => setTimeout(resolve, 20));
      return job.data.number * 2;
    };
    // A job whose worker loses its response is done again.
    const worker = new Worker('bullmq', work, { connection, prefix, lockDuration: 4000, stalledInterval: 2000 });
    [queue, events, worker].forEach((part) => part.on('error', () => {}));
    // With the same id, a job is added once, however often it is repeated.
    const options = (number) => ({ jobId: `job-${number}`, attempts: 5 });
    const add = (number) => queue.add('double', { number }, options(number)).catch(() => add(number));
    const results = [];
    for (let number = 0; number < 100; number += 1) {
      if (number === 50) await killLeader();
      const job = await add(number);
      results.push(job.waitUntilFinished(events, 30000));
    }
    assert.deepEqual(await Promise.all(results), Array.from({ length: 100 }, (_, number) => number * 2));
  },
};

// So often is a job tried while the leader is killed, as an application would do it.
const ATTEMPTS = 5;
const ATTEMPT_MS = 15000;
const JOB_MS = 90000;
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

const within = (ms, name, job) => Promise.race([job(), sleep(ms).then(() => Promise.reject(new Error(`${name} has no result in time`)))]);

// Waits until all nodes respond, and deletes what earlier attempts have left.
const settle = async () => {
  for (let left = 300; ; left -= 1) {
    try {
      for (const port of ports) await ask(port, 'PING');
      await ask(ports[0], 'FLUSHALL');
      return;
    } catch (error) {
      if (left === 0) throw error;
      await sleep(100);
    }
  }
};

// Runs the job while the leader is killed. Returns how many attempts it took.
const underFailure = async (name, job) => {
  for (let attempt = 1; ; attempt += 1) {
    await settle();
    const killed = attempt === 1 ? sleep(20).then(killLeader) : undefined;
    try {
      await within(ATTEMPT_MS, 'the attempt', job);
      return attempt;
    } catch (error) {
      if (attempt === ATTEMPTS) throw error;
      console.log(`  ${name}: ${error.message}`);
    } finally {
      await killed;
    }
  }
};

// Libraries report each lost connection, even after their job is done.
['unhandledRejection', 'uncaughtException'].forEach((event) => process.on(event, () => {}));

(async () => {
  for (const [name, job] of Object.entries(jobs)) {
    await settle();
    await within(JOB_MS, name, job);
    const tried = name === 'bullmq' ? '' : `, even while the leader is killed (attempt ${await underFailure(name, job)})`;
    console.log(`${name}: works${tried}`);
  }
  process.exit(0);
})().catch((error) => {
  console.error(error);
  process.exit(1);
});
