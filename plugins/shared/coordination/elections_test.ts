import assert from "node:assert/strict";
import { fakeHost } from "../../../tests/doubles/kernel.ts";
import { joinElection } from "./elections.ts";
import type { Leadership } from "../../../core/contracts/locks.ts";
import { FakeGroup, ttlMs } from "../../../tests/doubles/coordination.ts";

/** Candidates whose work lasts until they are told to stop; `log` says who was in office when. */
function cluster() {
  let count = 0;
  const host = Object.assign(fakeHost(), { id: () => `${count++}` });
  const group = new FakeGroup(host);
  const log: string[] = [];
  const serve = (owner: string) => async ({ signal }: Leadership) => {
    log.push(`${owner} begins`);
    await new Promise((resolve) => signal.addEventListener("abort", resolve, { once: true }));
    await host.sleep(100); // It takes a moment to stop.
    log.push(`${owner} ends`);
  };
  const stand = (owner: string, run: (office: Leadership) => unknown = serve(owner)) => {
    const engine = group.node(owner);
    return { engine, candidate: joinElection({ host, engine, owner }, "scheduler", run) };
  };
  return { host, log, stand };
}

Deno.test("one node at a time is elected, and the next one begins when its work has ended", async () => {
  const { host, log, stand } = cluster();
  const [a, b] = [stand("a"), stand("b")];
  await host.advance(1000);
  assert.deepEqual([a.candidate.elected, b.candidate.elected], [true, false]);
  const withdrawn = a.candidate[Symbol.asyncDispose]();
  await host.advance(1000);
  await withdrawn;
  assert.deepEqual(log, ["a begins", "a ends", "b begins"]);
  const ended = b.candidate[Symbol.asyncDispose]();
  await host.advance(1000);
  await ended;
  for (const { engine } of [a, b]) engine.end(); // Sessions have timers of their own.
  assert.equal(host.pendingTimers, 0);
});

Deno.test("the work moves when its node is cut off, and ends there first", async () => {
  const { host, log, stand } = cluster();
  const [a, _b] = [stand("a"), stand("b")];
  await host.advance(0);
  a.engine.cut();
  await host.advance(ttlMs + 200);
  assert.deepEqual(log, ["a begins", "a ends", "b begins"]);
});

Deno.test("a candidate whose work fails lets the others have their turn, and comes back later", async () => {
  const { host, log, stand } = cluster();
  let tries = 0;
  stand("a", () => {
    tries++;
    throw new Error("no disk");
  });
  await host.advance(60_000);
  assert.ok(tries > 3 && tries < 12, `${tries}`);
  assert.ok(host.lines.some((it) => it.fields.error === "no disk"));
  stand("b");
  await host.advance(60_000);
  assert.deepEqual(log, ["b begins"]);
});

Deno.test("an election may have a name that is too long for a table", async () => {
  const host = fakeHost();
  const engine = new FakeGroup(host).node("a");
  const name = "x".repeat(256);
  let began = 0;
  await using _candidate = joinElection({ host, engine, owner: "a" }, name, () => began++);
  await host.advance(1);
  assert.equal(began, 1);
});

Deno.test("a node that is cut off is not elected any more, though its work goes on", async () => {
  const { host, stand } = cluster();
  const a = stand("a", () => new Promise(() => {}));
  await host.advance(0);
  a.engine.cut();
  await host.advance(ttlMs);
  assert.equal(a.candidate.elected, false);
});

Deno.test("a listener that throws when its candidate withdraws is logged", async () => {
  const { host, stand } = cluster();
  const { candidate } = stand(
    "a",
    ({ signal }) =>
      new Promise((end) =>
        signal.addEventListener("abort", (event) => {
          end(event);
          throw new Error("clumsy");
        })
      ),
  );
  await host.advance(0);
  await candidate[Symbol.asyncDispose]();
  assert.ok(host.lines.some((it) => it.fields.error === "clumsy"));
});

Deno.test("work that has ended is not blamed when the group does not answer", async () => {
  const { host, stand } = cluster();
  const { engine, candidate } = stand("a");
  await host.advance(1000);
  engine.commit = () => new Promise(() => {});
  await Promise.all([candidate[Symbol.asyncDispose](), host.advance(6000)]);
  assert.match(host.lines.at(-1)!.message, /Timed out waiting for the coordination group/);
});
