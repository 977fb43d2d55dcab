#!/usr/bin/env node
// Runs jobs on two limiters that share a `maxConcurrent`, and prints how many ran at once. No job takes longer than its
// `expiration`, which is one second, or what the second argument says. The first argument chooses
//   retries   Ten jobs of 600 ms. Each fails twice, and is retried immediately. Five of them arrive after 1.3 seconds.
//   min-time  A short job and two long ones, one at a time. `minTime` delays the second.
const { spawn } = require("child_process");
const Bottleneck = require("bottleneck");

const [scenario = "retries", expiration = "1000"] = process.argv.slice(2);
const maxConcurrent = scenario === "retries" ? 5 : 1;
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
let running = 0, most = 0;

async function job(ms, { fails = false } = {}) {
  running += 1;
  most = Math.max(most, running);
  await sleep(ms);
  running -= 1;
  if (fails) throw new Error("not yet");
}

async function main() {
  const server = spawn("redis-server", ["--port", "16380", "--bind", "127.0.0.1", "--save", ""]);
  process.on("exit", () => server.kill());
  await sleep(1000);
  const limiters = [0, 1].map(() => new Bottleneck({
    id: "shared", maxConcurrent, minTime: scenario === "retries" ? 0 : 500,
    datastore: "ioredis", clientOptions: { port: 16380 },
  }));
  for (const limiter of limiters) limiter.on("failed", (_, { retryCount }) => (retryCount < 2 ? 0 : undefined));
  await Promise.all(limiters.map((limiter) => limiter.ready()));

  const options = { expiration: Number(expiration) };
  const schedule = (limiter, work) => limiters[limiter].schedule(options, work);
  const jobs = [];
  if (scenario === "retries") {
    for (let i = 0; i < 10; i++) {
      if (i === 5) await sleep(1300);
      let attempts = 0;
      jobs.push(schedule(i % 2, () => job(600, { fails: attempts++ < 2 })));
    }
  } else {
    jobs.push(schedule(0, () => job(10)));
    jobs.push(schedule(0, () => job(900)));
    await sleep(1150);
    jobs.push(schedule(1, () => job(900)));
  }
  await Promise.all(jobs);
  console.log(`${most} jobs ran at once, and ${maxConcurrent} may`);
  process.exit();
}

main();
