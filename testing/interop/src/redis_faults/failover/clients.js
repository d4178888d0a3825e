// Clients that must work again after their leader has failed. SIGUSR2 says that it has. Arguments: `forward` for clients
// of Redis Sentinel or `redirect` for those of Redis Cluster, and the hosts of the nodes.

const { Cluster, Redis } = require('ioredis');
const { createCluster, createSentinel } = require('redis');

const [mode, ...hosts] = process.argv.slice(2);
const nodes = hosts.map((host) => ({ host, port: 6379 }));
const TIMEOUT_MS = 45000;
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const quiet = (client) => client.on('error', () => {});
const connected = async (client) => {
  await quiet(client).connect();
  return client;
};

const connect = async () => {
  if (mode === 'forward') {
    return {
      'ioredis Sentinel': quiet(new Redis({ sentinels: nodes, name: 'mymaster' })),
      'node-redis createSentinel': await connected(createSentinel({ sentinelRootNodes: nodes, name: 'mymaster' })),
    };
  }
  const rootNodes = nodes.map((socket) => ({ socket }));
  return {
    'ioredis Cluster': quiet(new Cluster(nodes)),
    'node-redis createCluster': await connected(createCluster({ rootNodes })),
    'node-redis createCluster, refreshing after 200 ms': await connected(
      createCluster({ rootNodes, topologyRefreshOnReconnectionAttemptStrategy: 200 }),
    ),
  };
};

let failedAt;
const recovered = new Map();
const keepCalling = async (name, client) => {
  while (!recovered.has(name)) {
    const works = await client.incr('counter').then(() => true, () => false);
    // A reply that was on its way at the failure does not count.
    if (works && Date.now() > failedAt + 1000) recovered.set(name, Date.now() - failedAt);
    await sleep(100);
  }
};

(async () => {
  const clients = Object.entries(await connect());
  for (const [name, client] of clients) {
    await client.incr('counter');
    keepCalling(name, client);
  }
  const failed = new Promise((resolve) => process.on('SIGUSR2', resolve));
  console.log('all clients work');
  await failed;
  failedAt = Date.now();
  while (recovered.size < clients.length && Date.now() < failedAt + TIMEOUT_MS) await sleep(100);
  for (const [name] of clients) {
    const time = recovered.get(name);
    console.log(`  ${name}: ${time ? `works after ${(time / 1000).toFixed(1)} s` : 'does not recover'}`);
  }
  console.log('finished');
  process.exit(0);
})().catch((error) => {
  console.error(error);
  process.exit(1);
});
