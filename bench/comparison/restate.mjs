/**
 * Restate: three servers with a replicated log (2 of 3 copies, as its cluster guide has it), one
 * process with the virtual object, and this one as the client, over HTTP/2 to all three servers.
 * Its workflow is measured with `servers: 1`.
 */
import { spawn } from "node:child_process";
import { connect, createServer } from "node:http2";
import { createRequire } from "node:module";
import { dirname, join } from "node:path";
import process from "node:process";
import { setTimeout as delay } from "node:timers/promises";
import * as restate from "@restatedev/restate-sdk";
import { runCommands } from "./run_load.js";
import { argument, fail, serve } from "./serve.mjs";

const { folder, ports, role, servers = 3 } = argument;
const url = (port) => `http://127.0.0.1:${port}`;
const [fabric, ingress, admin] = [0, 3, 6].map((at) => ports.slice(at, at + servers));

// The SDK needs this, and Node 20 lacks it.
Promise.withResolvers ??= () => {
  const parts = {};
  parts.promise = new Promise((resolve, reject) => Object.assign(parts, { resolve, reject }));
  return parts;
};

function start(command, args, env) {
  const child = spawn("setpriv", ["--pdeathsig", "KILL", command, ...args], {
    env: { ...process.env, ...env },
    stdio: "ignore",
  });
  child.on("error", fail);
  return child;
}

function startServer(at) {
  const name = `@restatedev/restate-server-${process.platform}-${process.arch}/package.json`;
  const program = join(
    dirname(createRequire(import.meta.url).resolve(name)),
    "bin/restate-server",
  );
  return start(program, [], {
    RESTATE_DISABLE_TELEMETRY: "true",
    RESTATE_ADMIN__DISABLE_WEB_UI: "true",
    RESTATE_LOG_FILTER: "error",
    RESTATE_BASE_DIR: folder,
    RESTATE_NODE_NAME: `node-${at}`,
    RESTATE_LISTEN_MODE: "tcp",
    RESTATE_BIND_ADDRESS: `127.0.0.1:${fabric[at]}`,
    RESTATE_ADVERTISED_ADDRESS: url(fabric[at]),
    RESTATE_INGRESS__BIND_ADDRESS: `127.0.0.1:${ingress[at]}`,
    RESTATE_ADMIN__BIND_ADDRESS: `127.0.0.1:${admin[at]}`,
    RESTATE_AUTO_PROVISION: String(at === 0),
    RESTATE_DEFAULT_REPLICATION: `${Math.min(2, servers)}`,
    RESTATE_METADATA_CLIENT__ADDRESSES: JSON.stringify(fabric.map(url)),
  });
}

async function register() {
  for (let attempt = 0; attempt < 200; attempt++) {
    const response = await fetch(`${url(admin[0])}/deployments`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ uri: url(ports[9]) }),
    }).catch(() => undefined);
    if (response?.ok) return;
    await delay(500);
  }
  fail("Restate did not accept the deployment");
}

const add = (session, key) => post(session, `/account/key-${key}/add`);

function post(session, path) {
  return new Promise((resolve, reject) => {
    session.request({
      ":method": "POST",
      ":path": path,
      "content-type": "application/json",
    })
      .on(
        "response",
        ({ ":status": status }) => status === 200 || reject(new Error(`${status}`)),
      )
      .on("error", reject).on("end", resolve).end("1").resume();
  });
}

if (role === "object") {
  const account = restate.object({
    name: "account",
    handlers: {
      add: async (context, amount) => {
        const balance = (await context.get("balance") ?? 0) + amount;
        context.set("balance", balance);
        return balance;
      },
    },
  });
  const steps = restate.workflow({
    name: "steps",
    handlers: {
      run: async (context) => {
        for (const name of ["a", "b", "c"]) await context.run(name, () => {});
      },
    },
  });
  createServer(restate.createEndpointHandler({ services: [account, steps] }))
    .listen(
      ports[9],
      "127.0.0.1",
    );
} else {
  const own = [
    process.argv[1],
    JSON.stringify({ ...argument, role: "object" }),
  ];
  const children = [
    start("node", own, { RESTATE_LOGGING: "ERROR" }),
    ...fabric.map((_, at) => startServer(at)),
  ];
  await register();
  const sessions = ingress.map((port) => connect(url(port)).on("error", fail));
  // The partitions elect their leaders after the deployment is accepted.
  for (let key = 0, failures = 0; key < 300; key++) {
    await add(sessions[key % servers], key).catch((error) =>
      failures++ < 100 ? delay(500, key--) : fail(error)
    );
  }
  let calls = 0;
  const update = (done) =>
    void add(sessions[calls++ % servers], Math.floor(Math.random() * 10_000))
      .then(done, fail);
  const runs = runCommands((id) => post(sessions[0], `/steps/${id}/run`));
  await serve(
    { restate: update },
    () => children.forEach((it) => it.kill("SIGKILL")),
    runs,
  );
}
