/**
 * Moleculer's side of bench/balancing.ts: ten servers that do one thing at a time, and what callers
 * feel of the tenth. Whole brokers over its transporter within a process, in virtual time, by the
 * strategy that is named and with everything else as it comes.
 */
import { ServiceBroker } from "moleculer";
import { mock } from "node:test";

const { strategy, tenth, servers, serviceMs, busy, ms } = JSON.parse(process.argv[2]);
mock.timers.enable({ apis: ["setTimeout", "setInterval", "Date"] });
let nowMs = 0;

/** Lets virtual time pass, a millisecond at most at a time, with a turn for what it sets off. */
async function run(ms) {
  for (const endMs = nowMs + ms; nowMs < endMs;) {
    const stepMs = Math.min(1, endMs - nowMs);
    nowMs += stepMs;
    mock.timers.tick(stepMs);
    await new Promise((resume) => setImmediate(resume));
  }
}

async function settled(promise) {
  let over = false;
  const done = () => over = true;
  promise.then(done, done);
  while (!over) await run(1);
  return await promise;
}

const common = { logger: false, transporter: "Fake", registry: { strategy } };
let toTenth = 0;

function server(at) {
  const bad = at === servers;
  const broker = new ServiceBroker({ ...common, nodeID: `s${at}` });
  const takesMs = bad ? 10 * serviceMs : serviceMs;
  let turn = Promise.resolve();
  const run = async () => {
    if (bad) toTenth++;
    if (bad && tenth === "fails at once") throw new Error("broken");
    await (turn = turn.then(() => new Promise((done) => setTimeout(done, takesMs))));
  };
  broker.createService({ name: "work", actions: { run } });
  return broker;
}

const count = tenth === "not there" ? servers : servers + 1;
const client = new ServiceBroker({ ...common, nodeID: "client", requestTimeout: 3000 });
const brokers = [...Array.from({ length: count }, (_, at) => server(at)), client];
await settled(Promise.all(brokers.map((broker) => broker.start())));
await run(2000);

let took = [];
async function trickle(ms) {
  const calls = [];
  for (const endMs = nowMs + ms; nowMs < endMs;) {
    await run(-serviceMs / (servers * busy) * Math.log(1 - Math.random()));
    const sentMs = nowMs;
    const done = () => took.push(nowMs - sentMs);
    calls.push(client.call("work.run").then(done, done));
  }
  await settled(Promise.all(calls));
}
await trickle(2000);
took = [];
toTenth = 0;
await trickle(ms);
process.stdout.write(JSON.stringify({ took, toTenth }), () => process.exit(0));
