/** NATS over TLS: a publisher of bursts, which also starts and ends the server, or a subscriber. */
import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import process from "node:process";
import { connect } from "nats";
import { argument, fail, serveCommands } from "./serve.mjs";

const { role, port, files } = argument;
const subject = "reading.ams";
const values = Array.from({ length: 8192 }, () => randomBytes(128));

if (role === "publisher") {
  const tls = ["--tls", "--tlscert", files.cert, "--tlskey", files.key];
  const server = spawn("nats-server", ["-a", "127.0.0.1", "-p", String(port), ...tls], {
    stdio: "ignore",
  });
  server.on("error", fail);
  process.on("exit", () => server.kill());
  process.on("SIGTERM", () => process.exit());
}
const connection = await connect({
  servers: `127.0.0.1:${port}`,
  tls: { caFile: files.ca },
  waitOnFirstConnect: true,
  reconnectTimeWait: 50,
});

let received = 0;
let expected = 0;
let arrived = () => {};
if (role === "subscriber") {
  const callback = (error, message) => {
    if (error || message.data.length !== 128) fail(error);
    received++;
    if (received === expected) arrived();
  };
  connection.subscribe(subject, { callback });
  await connection.flush();
}

await serveCommands({
  async publish(count) {
    for (let at = 0; at < count; at++) connection.publish(subject, values[at % values.length]);
    await connection.flush();
  },
  async receive(count) {
    expected += count;
    if (received < expected) await new Promise((resolve) => arrived = resolve);
  },
});
