import assert from "node:assert/strict";
import { startMycnet } from "../../harness/processes.ts";

Deno.test("a command does not send the admin token for a local node to HTTP_PROXY", async () => {
  const asked: string[] = [];
  const serve = (name: string) =>
    Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, () => {
      asked.push(name);
      return Response.json({ leader: "a", voters: ["a"], learners: [], spare: 0, term: 1 });
    });
  await using proxy = serve("proxy");
  await using node = serve("node");
  const env = { HTTP_PROXY: `http://127.0.0.1:${proxy.addr.port}`, NO_PROXY: "", no_proxy: "" };
  const admin = `http://127.0.0.1:${node.addr.port}`;
  await using command = startMycnet(["coordination", "--admin", admin, "--token", "t"], { env });
  assert.equal((await command.ended()).code, 0);
  assert.deepEqual(asked, ["node"]);
});
