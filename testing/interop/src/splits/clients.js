// Two cluster clients increment counters until the input closes. Their last round must have no error.
// The argument is the port of a node.

const assert = require('node:assert');
const { setTimeout: sleep } = require('node:timers/promises');

const port = Number(process.argv[2]);
let isOver = false;
process.stdin.on('end', () => { isOver = true; }).resume();

async function count(name, client) {
  await client.on('error', () => {}).connect();
  const values = Array(100).fill(0);
  let errors = 0;
  for (let isLast = false; !isLast;) {
    isLast = isOver;
    for (const key of values.keys()) {
      try {
        const value = await client.incr(`${name}:${key}`);
        assert(value > values[key], `${name} has lost an increment`);
        values[key] = value;
      } catch (error) {
        if (isLast || error instanceof assert.AssertionError) throw new Error(name, { cause: error });
        errors++;
      }
      await sleep(30);
    }
  }
  console.log(`${name}: ${values.reduce((sum, value) => sum + value)} increments, ${errors} errors`);
}

Promise.all([
  count('ioredis', new (require('ioredis').Cluster)([{ host: '127.0.0.1', port }], { lazyConnect: true })),
  count('node-redis', require('redis').createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${port}` }] })),
]).then(() => process.exit(0));
