// Adds numbers to a set by ioredis or node-redis, and prints those that were acknowledged.
const [key, ...hosts] = process.argv.slice(2);
const ca = process.env.CA && require("fs").readFileSync(process.env.CA);
const sentinels = hosts.map((host) => ({ host, port: 26379 }));
const report = (error) => console.error(error.message);

const libraries = {
  Ioredis: () =>
    new (require("ioredis"))({
      sentinels,
      name: "mymaster",
      password: "data",
      socketTimeout: 1000,
      connectTimeout: 500,
      sentinelCommandTimeout: 250,
      ...(ca && { tls: { ca }, sentinelTLS: { ca }, enableTLSForSentinelMode: true, sentinelPassword: "watch" }),
    }).on("error", report),
  NodeRedis: () => {
    const socket = { connectTimeout: 500, socketTimeout: 1000, ...(ca && { tls: true, ca }) };
    return require("redis")
      .createSentinel({
        sentinelRootNodes: sentinels,
        name: "mymaster",
        nodeClientOptions: { password: "data", socket, pingInterval: 250 },
        sentinelClientOptions: { password: ca && "watch", socket: { ...socket, socketTimeout: 300 }, pingInterval: 100 },
      })
      .on("error", report)
      .connect();
  },
};

(async () => {
  const client = await libraries[key]();
  for (let number = 0; ; number++) {
    await (client.sAdd ?? client.sadd).call(client, key, `${number}`).then(() => console.log(`${number}`), report);
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
})();
