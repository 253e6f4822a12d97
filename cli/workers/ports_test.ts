import assert from "node:assert/strict";
import { freePort } from "../../tests/harness/ports.ts";
import { GroupPorts } from "./ports.ts";

/** The ports after a free one belong to other tests, but not at this address. */
const host = "127.0.0.42";

Deno.test("a worker skips the offsets at which it would meet a port of the group or of another program", async () => {
  const port = freePort();
  const plugins = {
    admin: { bindAddress: `${host}:${port + 100}` },
    probes: { bindAddress: `${host}:${port + 2}` },
  };
  using _other = Deno.listen({ hostname: host, port: port + 104 });
  const ports = new GroupPorts({ node: { bindAddress: `${host}:${port}` }, plugins }, {});
  ports.take(1);
  assert.deepEqual([await ports.takeFree(), await ports.takeFree()], [3, 5]);
});

Deno.test("a worker's options and seed follow those of the node", () => {
  assert.equal(new GroupPorts(undefined, { "port-offset": "10" }).seed, "127.0.0.1:7010");
  assert.equal(new GroupPorts({ node: { bindAddress: false } }, {}).seed, undefined);
  const given = { bind: "10.0.0.1:9000", admin: "127.0.0.1:0", "port-offset": "10" };
  const ports = new GroupPorts({}, given);
  assert.equal(ports.seed, "10.0.0.1:9000");
  assert.deepEqual(ports.optionsOf(2), { ...given, bind: "10.0.0.1:9002", "port-offset": "12" });
  assert.throws(() => new GroupPorts({}, { bind: "127.0.0.1:0" }), /on port 0/);
});
