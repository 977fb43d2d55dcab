#!/usr/bin/env node
// Two servers want the only permit of a semaphore, which is valid for ten seconds and renewed after eight. The clock
// of the second one is three seconds ahead, or as many as the argument says. Prints who has the permit.
const { execSync, spawn } = require("child_process");
module.paths.push(execSync("npm root -g").toString().trim());
const { Redis } = require("ioredis");
const { Semaphore } = require("redis-semaphore");

const ahead = Number(process.argv[2] ?? 3) * 1000;
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const now = Date.now;

async function main() {
  const server = spawn("redis-server", ["--port", "16380", "--save", ""]);
  const redis = new Redis({ port: 16380 });
  redis.on("error", () => {}); // It tries again until Redis has started.
  const first = new Semaphore(redis, "a", 1), second = new Semaphore(redis, "a", 1, { acquireAttemptsLimit: 1 });
  await first.acquire();
  await sleep(7500);
  Date.now = () => now() + ahead;
  const got = await second.tryAcquire();
  Date.now = now;
  console.log(`${ahead / 1000} s ahead: the first has it: ${first.isAcquired}, the second has it: ${got}`);
  server.kill();
  process.exit();
}
main();
