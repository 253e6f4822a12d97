import assert from "node:assert/strict";
import { cli } from "../../fakes.ts";

Deno.test("a node without the routes of bulk changes is said to lack only those", async () => {
  await using server = Deno.serve(
    { port: 0, hostname: "127.0.0.1", onListen() {} },
    () => new Response(null, { status: 404 }),
  );
  const admin = ["--admin", `127.0.0.1:${server.addr.port}`, "--token", "t"];
  const { err } = await cli(["workflows", "retry", "order", "--state", "failed", ...admin]);
  assert.match(err, /does not support `mycnet workflows retry --state`: it runs an older release/);
});
