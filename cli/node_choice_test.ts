// Which of several local nodes a command connects to.
import assert from "node:assert/strict";
import { dirname } from "node:path";
import { adminNotePath } from "../plugins/shared/http/token_files.ts";
import { cli, FakeIo, inFolder } from "./fakes.ts";

/** Starts an endpoint that refuses every request with its node's id, and notes its address. */
async function startEndpoint(stateDir: string, id: string): Promise<Deno.HttpServer> {
  const server = Deno.serve(
    { hostname: "127.0.0.1", port: 0, onListen() {} },
    () => Response.json({ code: "conflict", detail: `reached ${id}` }, { status: 409 }),
  );
  const note = { address: `http://127.0.0.1:${server.addr.port}`, pid: 1, startedAt: 1 };
  const path = adminNotePath(stateDir, id);
  await Deno.mkdir(dirname(path), { recursive: true });
  await Deno.writeTextFile(path, JSON.stringify(note));
  return server;
}

/** Asserts each command's error while `a` is dead, and `b` and `c` run. */
function assertErrors(stateDir: string, commands: string[], expected: RegExp): Promise<void> {
  return inFolder(async (folder) => {
    const dead = await startEndpoint(`${folder}/${stateDir}`, "a");
    await using _b = await startEndpoint(`${folder}/${stateDir}`, "b");
    await using _c = await startEndpoint(`${folder}/${stateDir}`, "c");
    await dead.shutdown();
    const io = new FakeIo();
    io.cwd = folder;
    for (const command of commands) {
      assert.match((await cli(command.split(" "), io)).err, expected, command);
    }
  });
}

const ambiguous = /2 nodes are running here: b, c/;

Deno.test("under dev, a command that reads or is about the cluster picks a running node", () =>
  assertErrors(".mycnet/dev", [
    "status",
    "logs --request 0",
    "queues list mails failed",
    "workflows list order stuck",
    "config get",
    "config set node.logLevel debug --all",
    "outbox",
    "route greeter",
    "drain --node b",
  ], /reached b/));

Deno.test("under dev, a command that acts on one node asks for it", () =>
  assertErrors(".mycnet/dev", [
    "drain",
    "leave b",
    "remove b --yes",
    "force-leave b",
    "rolling-restart",
    "config set node.logLevel debug",
    "outbox delete all",
    "route greeter --reset",
    "spores exchange",
    "vm stop one",
  ], ambiguous));

Deno.test("among other nodes, every command asks", () =>
  assertErrors(".mycnet", ["status"], ambiguous));
