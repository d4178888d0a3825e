// Clients of Redis Cluster use nodes that redirect them. Arguments: the ports of the nodes, and `--shards` if all nodes
// but the first lead some shards.

const assert = require('node:assert');

const ports = process.argv.slice(1).map(Number).filter(Boolean);

// Both libraries have these methods.
const use = async (name, cluster, leaders, list) => {
  assert.equal(leaders.length, process.argv.includes('--shards') ? ports.length - 1 : 1);
  const keys = Array.from({ length: 500 }, (_, number) => `${name}:${number}`);
  await Promise.all(keys.map((key) => cluster.set(key, '1')));
  assert.deepEqual(await Promise.all(keys.map((key) => cluster.incr(key))), keys.map(() => 2));
  await cluster.multi().incr(`{${name}}:a`).incr(`{${name}}:b`).exec();
  assert.equal(await cluster.get(`{${name}}:b`), '1');
  assert.deepEqual((await list(`${name}:*`)).sort(), keys.sort());
  console.log(`${name}: works`);
};

(async () => {
  const ioredis = new (require('ioredis').Cluster)([{ host: '127.0.0.1', port: ports[0] }], { lazyConnect: true });
  await ioredis.connect();
  const list = async (pattern) => (await Promise.all(ioredis.nodes('master').map((node) => node.keys(pattern)))).flat();
  await use('ioredis Cluster', ioredis, ioredis.nodes('master'), list);
  const redis = require('redis').createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${ports[0]}` }] });
  await redis.connect();
  const leaders = [...new Set(redis.masters.map((node) => node.address))];
  await use('node-redis createCluster', redis, leaders, (pattern) => redis.keys(pattern));
  // These go to all primaries at the same time.
  const library = "#!lua name=library\nredis.register_function('seven', function() return 7 end)";
  assert.equal(await redis.functionLoad(library), 'library');
  assert.equal(await redis.functionDelete('library'), 'OK');
  await redis.flushAll();
  assert.equal(await redis.dbSize(), 0);
  process.exit(0);
})().catch((error) => {
  console.error(error);
  process.exit(1);
});
