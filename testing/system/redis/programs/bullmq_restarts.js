// BullMQ through planned restarts: a queue and a worker at each of the given replicas.
// It prints a line for each executed job. When its input ends, it demands that each job ran exactly once.
const assert = require("node:assert");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

// Most jobs that wait, so that workers also block.
const BACKLOG = 20;

const report = (error) => error.code === "ECONNREFUSED" || console.error(error.message);
const [added, executed] = [[], []];
let stops = false;
let next = 0;

async function produce(connection) {
  const queue = new Queue("jobs", { connection }).on("error", report);
  while (!stops) {
    if (added.length > executed.length + BACKLOG) await sleep(5);
    else added.push((await queue.add("count", { number: next++ }, { removeOnComplete: true })).data.number);
  }
  return queue;
}

async function main() {
  const connections = process.argv.slice(2).map((text) => {
    const url = new URL(text);
    return { host: url.hostname, port: +url.port, maxRetriesPerRequest: null, retryStrategy: () => 50 };
  });
  const execute = async ({ data }) => console.log(executed.push(data.number));
  for (const connection of connections) {
    // Without the check for stalled jobs, one whose delivery was cut off stays lost.
    new Worker("jobs", execute, { connection, concurrency: 4, skipStalledCheck: true }).on("error", report);
  }
  process.stdin.on("end", () => (stops = true)).resume();
  const [queue] = await Promise.all(connections.map(produce));
  const unfinished = () => queue.getJobCountByTypes("waiting", "active", "failed");
  for (let tries = 0; tries < 600 && (await unfinished()) > 0; tries++) await sleep(50);
  const sorted = (numbers) => numbers.sort((a, b) => a - b);
  assert.deepEqual(sorted(executed), sorted(added));
  assert.equal(await unfinished(), 0);
  process.exit(0);
}
main();
