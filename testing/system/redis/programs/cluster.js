// The cluster clients of ioredis and node-redis. They write as cluster.py does.
const assert = require("node:assert");
const { setTimeout: sleep } = require("node:timers/promises");

const [name, ...urls] = process.argv.slice(2);
const ignore = () => {};

const clients = {
  async ioredis() {
    const { Cluster } = require("ioredis");
    return new Cluster(urls, { redisOptions: { commandTimeout: 2000 } }).on("error", ignore);
  },

  async "node-redis"() {
    const client = require("redis").createCluster({ rootNodes: urls.map((url) => ({ url })) });
    await client.on("error", ignore).connect();
    return { sadd: (...words) => client.sAdd(...words), sismember: (...words) => client.sIsMember(...words) };
  },
};

async function write(client) {
  for (let number = 0; ; number++) {
    const [key, member] = [`${name}:${number % 512}`, String(number)];
    const found = await client.sadd(key, member).then(() => client.sismember(key, member)).catch(ignore);
    assert(found !== 0, `${key} lacks ${number}`);
    if (found) console.log(number);
    await sleep(found ? 5 : 50);
  }
}

clients[name]().then(write);
