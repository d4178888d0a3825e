// Clients of Redis Cluster use a keyspace with shards. Arguments: the ports of the nodes, which redirect clients.

const assert = require('node:assert');

const ports = process.argv.slice(1).map(Number).filter(Boolean);

// Both libraries have these methods.
const use = async (name, cluster, leaders) => {
  assert.equal(leaders.length, ports.length);
  const keys = Array.from({ length: 500 }, (_, number) => `${name}:${number}`);
  await Promise.all(keys.map((key) => cluster.set(key, '1')));
  assert.deepEqual(await Promise.all(keys.map((key) => cluster.incr(key))), keys.map(() => 2));
  await cluster.multi().incr(`{${name}}:a`).incr(`{${name}}:b`).exec();
  assert.equal(await cluster.get(`{${name}}:b`), '1');
  console.log(`${name}: works`);
};

(async () => {
  const ioredis = new (require('ioredis').Cluster)([{ host: '127.0.0.1', port: ports[0] }], { lazyConnect: true });
  await ioredis.connect();
  await use('ioredis Cluster', ioredis, ioredis.nodes('master'));
  const redis = require('redis').createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${ports[0]}` }] });
  await redis.connect();
  await use('node-redis createCluster', redis, [...new Set(redis.masters.map((node) => node.address))]);
  process.exit(0);
})().catch((error) => {
  console.error(error);
  process.exit(1);
});
