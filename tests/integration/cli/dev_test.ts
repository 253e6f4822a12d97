/** `mycnet dev` with real processes. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, defineService } from "../../../mod.ts";
import { z } from "zod";
import { clusterTest } from "../../harness/leaks.ts";
import { freePorts } from "../../harness/ports.ts";
import { type Child, rootPath, startMycnet, tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";

/** The ports after a free one belong to other tests, but not at this address. */
const host = "127.0.0.40";

const greeter = defineService("greeter", {
  version: 1,
  methods: { hello: { input: z.void(), output: z.string() } },
});

const app = (greeting: string) =>
  `import { defineService } from "${rootPath}mod.ts";
  import { z } from "zod";
  const methods = { hello: { input: z.void(), output: z.string() } };
  export default (node) => {
    node.serve(defineService("greeter", { version: 1, methods }), { hello: () => "${greeting}" });
    console.log("${greeting} from " + node.id);
  };`;

/** Writes a project with a gateway, and returns the gateway's first port. */
async function writeProject(folder: string): Promise<number> {
  const [links, admin, gateway] = freePorts(3);
  const services = ["greeter"];
  const mycnet = {
    node: { bindAddress: `${host}:${links}` },
    plugins: {
      "admin": { bindAddress: `${host}:${admin}` },
      "public-gateway": { bindAddress: `${host}:${gateway}`, services, anonymous: services },
    },
  };
  await Deno.writeTextFile(`${folder}/deno.json`, JSON.stringify({ mycnet }));
  await Deno.writeTextFile(`${folder}/app.ts`, app("Hello"));
  return gateway;
}

function printed(dev: Child, pattern: RegExp): Promise<string> {
  return dev.line(`${pattern}`, (line) => pattern.test(line) ? line : undefined);
}

/** Returns the process ids in all tables that were printed. */
function nodePids(dev: Child): number[] {
  return dev.stdout.flatMap((line) => /^[abc] +(\d+) /.exec(line)?.[1] ?? []).map(Number);
}

/** False also for a zombie, which an orphan stays in a container without an init process. */
function isRunning(pid: number): boolean {
  try {
    return !/\) Z /.test(Deno.readTextFileSync(`/proc/${pid}/stat`));
  } catch {
    return false;
  }
}

clusterTest("dev starts workers beside the full nodes", async () => {
  await using folder = await tempFolder();
  const cwd = folder.path;
  await writeProject(cwd);
  const app = `export default (node) => console.log(node.id + " is a " + node.self.type);`;
  await Deno.writeTextFile(`${cwd}/app.ts`, app);
  await using dev = startMycnet(["dev", "--workers", "1", "app.ts"], { cwd });
  await printed(dev, /^w1 \| w1 is a rhizomorph$/);
  await printed(dev, /^a +\| .*Member joined.*node=w1/);
  dev.signal("SIGINT");
  await dev.ended();
});

clusterTest("dev runs three nodes with merged logs, and Ctrl-C stops them all", async (t) => {
  await using folder = await tempFolder();
  const cwd = folder.path;
  const gateway = await writeProject(cwd);
  const inspectPort = 10_229; // Three in a row, below those of `freePorts`.
  await using dev = startMycnet(["dev", "--watch", "app.ts", `--inspect-port=${inspectPort}`], {
    cwd,
  });

  await t.step("it prints the addresses, and each line with its node", async () => {
    await printed(dev, /^Dashboard: http:.*#code=/);
    for (const [at, id] of ["a", "b", "c"].entries()) {
      await printed(dev, new RegExp(`^${id} +\\d+ +http://${host}:${gateway + at} `));
      await printed(dev, new RegExp(`^${id} \\| Hello from ${id}$`));
    }
    await printed(dev, /^a \| .*Member joined.*node=c/);
  });

  await t.step("commands and scripts reach the nodes", async () => {
    await using call = startMycnet(["call", "greeter/hello", "--node", "b"], { cwd });
    await printed(call, /Hello/);
    await using client = await connect({ cwd, log: () => {} });
    assert.equal(await client.client(greeter).hello(), "Hello");
  });

  await t.step("a command about the cluster needs no --node", async () => {
    await using logs = startMycnet(["logs", "--request", "0"], { cwd });
    assert.equal((await logs.ended()).code, 0);
  });

  const detached: Promise<unknown>[] = [];
  const attach = async () => {
    for (const [at, pid] of nodePids(dev).slice(-3).entries()) {
      const [target] = await (await fetch(`http://127.0.0.1:${inspectPort + at}/json`)).json();
      const socket = new WebSocket(target.webSocketDebuggerUrl);
      await once(socket, "open");
      detached.push(once(socket, "close"));
      socket.send('{"id":1,"method":"Runtime.evaluate","params":{"expression":"Deno.pid"}}');
      const [{ data }] = await once(socket, "message");
      assert.equal(JSON.parse(data).result.result.value, pid);
    }
  };
  await t.step("a debugger attaches to each node", attach);

  await t.step("a change restarts every node", async () => {
    await Deno.writeTextFile(`${cwd}/app.tmp`, app("Welcome"));
    await Deno.rename(`${cwd}/app.tmp`, `${cwd}/app.ts`);
    for (const id of "abc") await printed(dev, new RegExp(`Welcome from ${id}$`));
    await waitFor("the new processes", () => nodePids(dev), (it) => new Set(it).size === 6);
  });

  await t.step("and again after the restart", attach);

  dev.signal("SIGINT");
  assert.equal((await dev.ended()).code, 0);
  await Promise.all(detached);
  assert.deepEqual(nodePids(dev).filter(isRunning), []);
  const entries = await Array.fromAsync(Deno.readDir(`${cwd}/.mycnet`));
  assert.deepEqual(entries.map((it) => it.name), ["dev"], "the project's own cluster is untouched");
});

clusterTest("the nodes stop when dev is killed", async () => {
  await using folder = await tempFolder();
  await writeProject(folder.path);
  await using dev = startMycnet(["dev", "app.ts"], { cwd: folder.path });
  await printed(dev, /^Dashboard/);
  await dev.kill();
  assert.equal(nodePids(dev).length, 3);
  await waitFor(
    "the nodes to exit",
    () => nodePids(dev).filter(isRunning),
    (it) => it.length === 0,
  );
});

clusterTest("dev ends with the error of nodes that cannot start", async () => {
  await using folder = await tempFolder();
  await writeProject(folder.path);
  await using dev = startMycnet(["dev", "--log-level", "loud"], { cwd: folder.path });
  assert.equal((await dev.ended()).code, 2);
  await printed(dev, /^[abc] \| error: --log-level "loud"/);
});
