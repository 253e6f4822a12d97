import assert from "node:assert/strict";
import { createSocket } from "node:dgram";
import { connect, createServer } from "node:net";
import { peers } from "../core/mod.ts";
import { simulate, simulatedNode } from "../simulation.ts";

/** A call that reaches the real network then fails with another error than the tests expect. */
const permissions = { read: true, env: true, sys: true, net: false };

Deno.test("host names resolve to the simulated machines", { permissions }, async () => {
  await simulate({ seed: 1 }, async (sim) => {
    const { value } = await sim.node("a", simulatedNode({ node: { advertiseAddress: "a:7000" } }));
    const resolve = (name: string) => value.get(peers).literalAddress("a:1", `${name}:2`);
    assert.equal(await resolve("a"), `${sim.network.machine("a").ip}:2`);
    assert.equal(await resolve("localhost"), "127.0.0.1:2");
    await assert.rejects(resolve("absent.invalid"), {
      code: "address_invalid",
      message: /no simulated machine is named "absent.invalid"/,
    });
  });
});

Deno.test("the sockets of node:net and node:dgram are trapped", { permissions }, async () => {
  const trapped = { code: "simulation_trap" };
  await simulate({ seed: 1 }, () => {
    assert.throws(() => connect(1, "127.0.0.1"), trapped);
    assert.throws(() => createServer().listen(0, "127.0.0.1"), trapped);
    const socket = createSocket("udp4");
    assert.throws(() => socket.bind(0, "127.0.0.1"), trapped);
    assert.throws(() => socket.connect(1, "127.0.0.1"), trapped);
    assert.throws(() => socket.send("", 1, "127.0.0.1"), trapped);
    socket.close();
  });
});

Deno.test("DNS discovery sends no query", { permissions }, async () => {
  const { trace } = await simulate({ seed: 1 }, async (sim) => {
    const dns = { name: "nodes.invalid", servers: ["127.0.0.1:1"] };
    await sim.node("a", simulatedNode({ plugins: { dns } }));
    await sim.run(1000);
  });
  assert.match(trace.join("\n"), /trap Socket\.send of node:dgram/);
});
