/** What nodes that gossip remember over a restart, in the simulator. */
import assert from "node:assert/strict";
import { simulate } from "../../../simulation.ts";
import { agree, form, gossiping, key, states } from "../../../tests/doubles/membership.ts";

Deno.test("a cluster that lost power finds together again at the addresses of old, without seeds", async () => {
  await simulate({ seed: 5 }, async (sim) => {
    const nodes = await form(sim, gossiping({ join: [] }), ["a"]);
    for (const name of ["b", "c"]) {
      const node = await sim.node(name, gossiping({ join: [] }));
      nodes.push(node);
      assert.equal(await node.value.membership!.join(["a:7946"]), 1);
    }
    await sim.until(() => agree(nodes, ["a", "b", "c"]));
    await sim.run(5000);
    for (const node of nodes) node.crash({ connections: "silent" });
    await sim.run(60_000);
    for (const node of nodes) await node.start();
    await sim.until(() => agree(nodes, ["a", "b", "c"]), 120_000);
    for (const node of nodes) {
      assert.ok(node.value.membership!.member(node.name)!.incarnation >= 2);
    }
  });
});

Deno.test("who was told to leave seeks nobody at the next start, unless told; who was stopped does", async () => {
  await simulate({ seed: 13 }, async (sim) => {
    const nodes = await form(sim, gossiping({ join: [] }), ["a"]);
    for (const [name, over] of [["b", {}], ["c", { rejoin: true }], ["d", {}]] as const) {
      nodes.push(await sim.node(name, gossiping({ join: [], ...over })));
      await nodes.at(-1)!.value.membership!.join(["a:7946"]);
    }
    const [a, b, c, d] = nodes;
    await sim.until(() => agree(nodes, ["a", "b", "c", "d"]));
    await sim.run(2000);
    for (const node of [b!, c!]) {
      await node.value.cluster.leave();
      await node.stop();
    }
    await d!.stop();
    await sim.until(() => ["b", "c", "d"].every((id) => states(a!)[id] === "left"));
    for (const node of [b!, c!, d!]) await node.start();
    await sim.until(() => agree([a!, c!, d!], ["a", "c", "d"]));
    await sim.run(120_000);
    assert.deepEqual(states(b!), { b: "alive" });
    assert.equal(await b!.value.membership!.join(["a:7946"]), 1);
    await sim.until(() => agree(nodes, ["a", "b", "c", "d"]));
    await sim.run(2000);
    await b!.stop();
    await b!.start();
    await sim.until(() => agree(nodes, ["a", "b", "c", "d"]));
  });
});

Deno.test("what happened before a restart is not told again after it, what is new is", async () => {
  await simulate({ seed: 14 }, async (sim) => {
    const nodes = await form(sim, gossiping(), ["a", "b", "c"]);
    const [a, , c] = nodes;
    const heard: string[] = [];
    const listen = () => {
      for (const name of ["deploy", "rotate"]) {
        c!.value.membership!.onEvent(name, ({ time }) => heard.push(`${name} ${time}`));
      }
    };
    listen();
    for (let i = 0; i < 3; i++) a!.value.membership!.event("deploy", new Uint8Array([i]));
    await sim.until(() => heard.length === 3);
    await sim.run(2000); // What is remembered is written once a second.
    c!.crash({ connections: "silent" });
    await sim.until(() => states(a!).c === "dead");
    await c!.start();
    heard.length = 0;
    listen();
    await sim.until(() => agree(nodes, ["a", "b", "c"]));
    a!.value.membership!.event("rotate", new Uint8Array(0));
    await sim.until(() => heard.length > 0);
    await sim.run(60_000); // Push/pulls hand over all that a remembers.
    assert.deepEqual(heard, ["rotate 4"]);
  });
});

Deno.test("a reload of gossip's settings ends no registration of the program, and forgets no tag", async () => {
  await simulate({ seed: 15 }, async (sim) => {
    const [a, b] = await form(sim, gossiping(), ["a", "b"]);
    const gossip = b!.value.membership!;
    const heard: string[] = [];
    gossip.onEvent("deploy", ({ payload }) => void heard.push(`deploy ${payload[0]}`));
    gossip.onMember(({ type, member }) => void heard.push(`${type} ${member.id}`));
    gossip.onQuery("load", () => new Uint8Array([7]));
    const ended = gossip.onEvent("deploy", () => void heard.push("ended"));
    ended[Symbol.dispose]();
    gossip.setTags({ role: "canary" });
    await sim.until(() => a!.value.membership!.member("b")!.tags.role === "canary");
    const { started } = await b!.value.reconfigure({
      plugins: { swim: { encryptKey: key, join: ["a:7946"], gossipInterval: "100ms" } },
    });
    assert.deepEqual(started.map(({ id }) => id), ["swim"]);
    await sim.until(() => agree([a!, b!], ["a", "b"]));
    await sim.run(5000);
    assert.equal(a!.value.membership!.member("b")!.tags.role, "canary");
    a!.value.membership!.event("deploy", new Uint8Array([1]));
    await sim.until(() => heard.includes("deploy 1"));
    const answers: number[] = [];
    for await (const reply of a!.value.membership!.query("load", new Uint8Array(0))) {
      if (reply.kind === "response") answers.push(reply.payload[0]!);
    }
    assert.deepEqual(answers, [7]);
    await sim.node("c", gossiping());
    await sim.until(() => heard.includes("joined c"));
    assert.ok(!heard.includes("ended"));
  });
});
