// A gateway of one release in front of a server of another.
import { client, sessions } from "@mycnet/client";
import assert from "node:assert/strict";
import { TestCluster } from "../harness/cluster.ts";
import { patienceMs, waitFor } from "../harness/wait.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

Deno.test("an older server's rule ends a subscription, and is still required after a rollback", async () => {
  await using old = await Runtime.of(previousRelease);
  await using cluster = await TestCluster.create([
    { id: "a", type: "sclerotia" },
    { id: "b", type: "rhizomorph" },
  ]);
  const gateway = { bindAddress: "127.0.0.1:0", services: ["desk", "room"], recheckInterval: 200 };
  await cluster.declare("a", ["a"], { plugins: { greeter: undefined } });
  await cluster.declare("b", ["a"], { plugins: { greeter: undefined, "public-gateway": gateway } });
  await using server = old.start("authorize_node.ts", [cluster.configPath("a"), "rule"]);
  await using front = Runtime.current.start("authorize_node.ts", [cluster.configPath("b")]);
  const { address } = await front.event("started");
  const options = { headers: { "x-user": "ada" }, timeout: patienceMs, attempts: 1 };
  const desk = client(`${address}/services/desk`, options);
  const lobby = sessions(`${address}/services/room`, options)("lobby");
  const outcomeOf = (it) => it.say("hello").then(() => "answered", (error) => error.message);
  for (const it of [lobby, desk]) {
    await waitFor("an answer", () => outcomeOf(it), (it) => it === "answered");
  }

  const events = lobby.subscribe({ after: 1 })[Symbol.asyncIterator]();
  assert.equal((await events.next()).value.value, "nested");
  await server.event("check 8");
  await lobby.say("later");
  assert.equal((await events.next()).value.value, "later");
  await server.type("ada");
  await assert.rejects(events.next(), { code: "permission_denied" });

  await server.stop();
  await using _rolledBack = old.start("authorize_node.ts", [cluster.configPath("a")]);
  for (const it of [desk, lobby]) {
    const outcome = await waitFor(
      "a decision",
      () => outcomeOf(it),
      (it) => /answered|authorize/.test(it),
    );
    assert.match(outcome, /has an `authorize` function/);
  }
});

/** Returns "answered", or the message of the refusal, once the gateway has found the server. */
async function outcomeAt(front, user: string): Promise<string> {
  const { address } = await front.event("started");
  const options = { headers: { "x-user": user }, timeout: patienceMs, attempts: 1 };
  const lobby = sessions(`${address}/services/room`, options)("lobby");
  const ask = () => lobby.say("hello").then(() => "answered", (error) => error.message);
  return await waitFor("a decision", ask, (it) => /answered|authorize|may not call/.test(it));
}

/** Declares the server `a`, and the gateway `b` with default settings. */
async function declareSite(): Promise<TestCluster> {
  const cluster = await TestCluster.create([
    { id: "a", type: "sclerotia" },
    { id: "b", type: "rhizomorph" },
  ]);
  const gateway = { bindAddress: "127.0.0.1:0", services: ["room"] };
  await cluster.declare("a", ["a"], { plugins: { greeter: undefined } });
  await cluster.declare("b", ["a"], { plugins: { greeter: undefined, "public-gateway": gateway } });
  return cluster;
}

Deno.test("an older gateway follows a newer server's rule, and refuses a server without one", async () => {
  await using old = await Runtime.of(previousRelease);
  await using cluster = await declareSite();
  const a = cluster.configPath("a");
  const b = cluster.configPath("b");
  await using first = old.start("authorize_node.ts", [a, "rule"]);
  await using front = old.start("authorize_node.ts", [b]);
  assert.equal(await outcomeAt(front, "ada"), "answered");

  await first.stop();
  await using upgraded = Runtime.current.start("authorize_node.ts", [a, "rule"]);
  assert.equal(await outcomeAt(front, "ada"), "answered");
  assert.match(await outcomeAt(front, "bob"), /may not call/);

  await upgraded.stop();
  await using _withoutRule = Runtime.current.start("authorize_node.ts", [a]);
  assert.match(await outcomeAt(front, "bob"), /has an `authorize` function/);
});
