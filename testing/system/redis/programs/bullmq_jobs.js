// BullMQ with Sentinel, or on a cluster if $CLUSTER is set. See jobs.rs for the roles.
const assert = require("node:assert");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const [role, ...urls] = process.argv.slice(2);
const sentinels = urls.map((url) => new URL(url)).map((url) => ({ host: url.hostname, port: +url.port }));
const connection = process.env.CLUSTER
  ? new (require("ioredis").Cluster)(urls, { redisOptions: { maxRetriesPerRequest: null } })
  : process.env.ONE_ADDRESS
    ? sentinels[0]
    : { sentinels, name: "mymaster" };
// The hash tag keeps all keys of the queue in one slot.
const name = process.env.CLUSTER ? "{jobs}" : "jobs";
const report = (error) => console.error(error.message);

const roles = {
  work() {
    const multiply = async ({ data, attemptsMade }) => {
      if (data.number % 7 === 0 && attemptsMade === 0) throw new Error("the first attempt fails");
      return data.number * 7;
    };
    // A job whose delivery was cut off returns to the queue when its lock expires: 30 s by default.
    const stalls = { lockDuration: 5000, stalledInterval: 2000, maxStalledCount: 10 };
    new Worker(name, multiply, { connection, concurrency: 4, ...stalls }).on("error", report);
  },

  async enqueue() {
    const queue = new Queue(name, { connection }).on("error", report);
    for (let number = 1; ; number++) {
      const options = { attempts: 2, delay: number % 10 ? 0 : 100, priority: number % 3 };
      await queue.add("multiply", { number }, options).then((job) => console.log(`${job.id} ${number}`), report);
    }
  },

  async verify() {
    const queue = new Queue(name, { connection });
    for (const [id, number] of process.env.JOBS.split("\n").map((line) => line.split(" "))) {
      let state;
      while ((state = await queue.getJobState(id)) !== "completed") {
        assert(state !== "unknown" && state !== "failed", `job ${id} is ${state}`);
        await sleep(50);
      }
      assert.equal((await queue.getJob(id)).returnvalue, number * 7);
    }
    await queue.close();
    connection.disconnect?.();
  },
};
roles[role]();
