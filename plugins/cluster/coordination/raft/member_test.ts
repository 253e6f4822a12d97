import assert from "node:assert/strict";
import { encode } from "@mycnet/protocols/codec";
import {
  CoordinationState,
  encodeCommands,
  encodeSnapshot,
  type TableChange,
} from "@mycnet/protocols/coordination";
import { store } from "../../../../core/contracts/store.ts";
import { kernelNode } from "../../../../simulator/node.ts";
import { simulate } from "../../../../simulator/simulate.ts";
import type { Simulation } from "../../../../simulator/simulation.ts";
import { RaftDisk } from "./disk.ts";
import { coordinationHandlers, type ServiceSetup } from "./handlers.ts";
import { Member } from "./member.ts";

/** A member that leads a group of itself. @param readMs how long its stored state takes to read. */
async function alone(sim: Simulation, readMs = 0): Promise<Member> {
  const { value, host } = await sim.node(
    "a",
    (host, context) => kernelNode([{ id: "disk", plugin: context.store }])(host, context),
  );
  const { disk } = await RaftDisk.open(value.kernel.get(store), host);
  const stored = await disk.begin("a", encodeSnapshot(new CoordinationState().snapshot()));
  const parts = disk.parts.bind(disk);
  disk.parts = async function* () {
    await host.sleep(readMs);
    yield* parts();
  };
  const member = await Member.start({ host, disk, stored, send() {}, failed: assert.ifError });
  await sim.run(100);
  return member;
}

const open = { kind: "open", owner: "a", ttlMs: 60_000 } as const;

Deno.test("a member whose state takes long to read starts without an error", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    await using _member = await alone(sim, 1000);
    assert.deepEqual(sim.logs.filter((it) => it.level === "error"), []);
  });
});

Deno.test("a member stops at a command that it does not know, and applies nothing after it", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    const { value, host } = await sim.node(
      "a",
      (host, context) => kernelNode([{ id: "disk", plugin: context.store }])(host, context),
    );
    const { disk } = await RaftDisk.open(value.kernel.get(store), host);
    const begun = await disk.begin("a", encodeSnapshot(new CoordinationState().snapshot()));
    const entries = [encodeCommands([open]), encode([[99]]), encodeCommands([open])]
      .map((payload, at) => ({ index: 2 + at, term: 1, kind: "command", payload } as const));
    const failures: unknown[] = [];
    await using member = await Member.start({
      host,
      disk,
      stored: { ...begun, entries },
      send() {},
      failed: (error) => void failures.push(error),
    });
    await sim.run(100);
    assert.match(String(failures), /unknown kind 99, written by a newer version/);
    assert.equal(member.state.revision, 1);
  });
});

Deno.test("a member that stops answers all that it was asked, in its last turn and after", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    const member = await alone(sim);
    const ask = () =>
      [member.propose([open]), member.fresh()].map((it) =>
        assert.rejects(it, { code: "unavailable" })
      );
    await Promise.all([...ask(), member[Symbol.asyncDispose](), ...ask()]);
  });
});

Deno.test("a change that comes while a watcher is told how far it is follows at once", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    await using member = await alone(sim);
    const [{ revision: session }] = await member.propose([open]);
    const write = (sequence: number, table: string) => {
      const transaction = { then: [{ table, key: "key", value: new Uint8Array() }] };
      return member.propose([{ kind: "commit", session, sequence, answered: 1, transaction }]);
    };
    const { signal } = new AbortController();
    const policy = { revision: 0, callers: () => undefined };
    const changes = coordinationHandlers({ member: () => member, policy } as ServiceSetup)
      .changes({ tables: ["quiet"], after: session }, { signal } as never) as AsyncGenerator<
        TableChange
      >;
    await changes.next(); // It has caught up.
    await write(1, "other");
    assert.deepEqual((await changes.next()).value.entries, []);
    await write(2, "quiet");
    const writtenMs = sim.now;
    assert.equal((await changes.next()).value.entries.length, 1);
    assert.equal(sim.now, writtenMs);
  });
});
