import assert from "node:assert/strict";
import { type MessageFields, messageTypes } from "@mycnet/protocols/frame";
import type { NodeDescription } from "@mycnet/protocols/identity";
import {
  type ArrivedMessage,
  FairShareQuota,
  MycnetError,
  type PeerLink,
} from "../../../../core/mod.ts";
import { bytes } from "../../../../tests/doubles/connections.ts";
import { ReceiverParts } from "../../../../tests/doubles/receiver.ts";
import { NameFullError } from "../../../shared/calls/guaranteed.ts";
import type { Suspects, SuspectSlot } from "../../../shared/calls/suspects.ts";
import type { DeadLetters } from "./dead_letters.ts";
import { GuaranteedChannel } from "./guaranteed_channel.ts";

const link = {} as PeerLink;
const otherLink = {} as PeerLink;
const from = { id: "sender" } as NodeDescription;
const redelivered = { redelivered: true };
const fail = () => Promise.reject(new Error("broken"));

/** A linked channel whose first sequence number is 1. */
class Rig extends ReceiverParts {
  readonly held = new FairShareQuota(64 << 20);
  /** The notices, acknowledgements and other calls of the channel to its owner. */
  readonly events: string[] = [];
  /** The requests for a suspect's slot, which the test grants. */
  readonly slotRequests: { signal: AbortSignal; grant(): void }[] = [];
  readonly suspectLabels: string[] = [];
  onEvent = () => {};
  channel = this.restart();

  /** Opens the channel as a new process would. The earlier one is left as it was. */
  restart(failures = 0): GuaranteedChannel {
    const record = (event: string) => {
      this.events.push(event);
      this.onEvent();
    };
    const channel: GuaranteedChannel = new GuaranteedChannel({
      ...this,
      dead: this.dead as unknown as DeadLetters,
      suspects: { acquire: (_isolation, signal) => this.#acquire(signal) } as Suspects,
      sender: "sender",
      index: 2,
      epoch: 7n,
      first: 1,
      failures,
      notify: (_link, kind, sequence) => record(`${kind} ${sequence}`),
      acknowledge: () => record(`ack ${channel.window.done}`),
      makeRoom: () => record("makeRoom"),
      idle: () => record("idle"),
    }, 1);
    channel.announced(link, 1);
    return this.channel = channel;
  }

  take(body: string | Uint8Array, fields: MessageFields = {}): boolean {
    const content = typeof body === "string" ? bytes(body) : body;
    return this.channel.take(from, messageTypes.custom, { route: "job", ...fields }, content);
  }

  /** The next sequence number and its failures, as stored. */
  get stored(): [next: number, failures: number] | undefined {
    const progress = this.store.handled("sender", 2, 7n);
    return progress && [progress.next, progress.failures];
  }

  get hasStartRecord(): boolean {
    return this.store.read("SELECT 1 FROM meta WHERE key GLOB 'started *'").length > 0;
  }

  /** Starts a redelivered message, and loses the process while its handler runs. */
  async crashInHandler(): Promise<void> {
    this.holdHandlers();
    this.take("a", redelivered);
    this.slotRequests.pop()?.grant();
    await this.host.barrier();
    this.restart();
  }

  #acquire(signal: AbortSignal): Promise<SuspectSlot> {
    const slot = {
      run: ({ label }, work) => {
        this.suspectLabels.push(label);
        return work();
      },
      [Symbol.dispose]() {},
    } as SuspectSlot;
    return new Promise((resolve, reject) => {
      this.slotRequests.push({ signal, grant: () => resolve(slot) });
      signal.addEventListener("abort", () => reject(signal.reason));
    });
  }
}

/** Declares a test that gets a fresh rig. */
function channelTest(name: string, run: (rig: Rig) => void | Promise<void>): void {
  Deno.test(name, async () => {
    using rig = new Rig();
    await run(rig);
  });
}

channelTest("the messages of one turn share one commit, and its acknowledgement", async (rig) => {
  rig.answer = (message) => {
    assert.deepEqual([message.from, message.type], [from, messageTypes.custom]);
    assert.equal(message.fields.route, "job");
    return "taken";
  };
  rig.take("a");
  rig.take("b");
  assert.deepEqual(rig.calls, ["a", "b"]);
  assert.deepEqual([rig.events, rig.channel.idle], [[], false]);
  await rig.host.barrier();
  assert.deepEqual([rig.events, rig.stored], [["ack 3"], [3, 0]]);
  assert.deepEqual([rig.channel.idle, rig.held.total], [true, 0]);
});

channelTest("a message waits for the handler before it, and is timed on its own", async (rig) => {
  const end = rig.holdHandlers();
  rig.take("a");
  rig.take("b");
  await rig.host.advance(500);
  assert.deepEqual([rig.calls, rig.channel.sinceMs], [["a"], 0]);
  end();
  await rig.host.barrier();
  assert.deepEqual([rig.calls, rig.channel.sinceMs], [["a", "b"], 500]);
  assert.deepEqual(rig.events, ["ack 2"]);
});

channelTest("a failing message backs off, is logged once, and is dead-lettered", async (rig) => {
  rig.answer = fail;
  rig.take("a");
  rig.take("b");
  await rig.host.advance(299);
  assert.deepEqual([rig.calls, rig.stored], [["a", "a!"], [1, 2]]);
  assert.equal(rig.host.lines.length, 1);
  assert.equal(rig.host.lines[0].fields.error, "broken");
  await rig.host.advance(1);
  assert.deepEqual(rig.calls, ["a", "a!", "a!", "b"]);
  assert.deepEqual([rig.dead.list(), rig.stored], [["a failed 3"], [2, 1]]);
  assert.equal(rig.dead.letters[0].expiresAt, undefined);
  assert.equal(String(rig.dead.letters[0].error), "Error: broken");
  assert.deepEqual([rig.counters.failures, rig.dead.awaitsRoom], [4, false]);
  assert.deepEqual(rig.events, ["ack 2"]);
});

channelTest("the failures of an earlier process count", async (rig) => {
  rig.restart(2);
  rig.answer = fail;
  rig.take("a", { deadlineMs: 1001 });
  await rig.host.barrier();
  assert.deepEqual(rig.dead.list(), ["a failed 3"]);
  assert.equal(rig.dead.letters[0].expiresAt, rig.store.clockMs + 1000, "it keeps its ttl");
});

channelTest("an outage uses no attempts, and is waited out for maxAge", async (rig) => {
  rig.answer = () => Promise.reject(new MycnetError("unavailable", "the database is down"));
  rig.take("a");
  await rig.host.advance(59_000);
  assert.deepEqual([rig.dead.list(), rig.stored], [[], undefined]);
  await rig.host.advance(30_000);
  assert.deepEqual(rig.dead.list(), ["a failed 0"]);
});

channelTest("a message that can never succeed is dead-lettered at once", async (rig) => {
  const errors = [
    new MycnetError("invalid_argument", "malformed"),
    Object.assign(new MycnetError("internal", "it kills its hosts"), {
      details: { reason: "process_lost" },
    }),
  ];
  rig.answer = () => Promise.reject(errors.shift());
  rig.take("a");
  rig.take("b");
  await rig.host.barrier();
  assert.deepEqual(rig.dead.list(), ["a invalid 1", "b failed 1"]);
});

channelTest("a busy node uses no attempts and logs nothing, and retries on demand", async (rig) => {
  rig.answer = () => "busy";
  rig.take("a");
  await rig.host.advance(10_000);
  assert.deepEqual([rig.dead.list(), rig.host.lines], [[], []]);
  rig.answer = () => "taken";
  rig.channel.retry();
  assert.deepEqual([rig.channel.size, rig.host.pendingTimers], [0, 0]);
});

channelTest(
  "messages without a handler share a wait of 5 s, and later ones wait again",
  async (rig) => {
    rig.answer = () => "unhandled";
    rig.take("a");
    rig.take("b");
    await rig.host.advance(4999);
    assert.deepEqual(rig.dead.list(), []);
    await rig.host.advance(1);
    assert.deepEqual(rig.dead.list(), ["a unhandled 0", "b unhandled 0"]);
    assert.match(String(rig.dead.letters[0].error), /no handler/);
    assert.match(String(rig.host.lines[0].fields.error), /no handler/);
    await rig.host.advance(1);
    rig.take("c");
    assert.equal(rig.channel.size, 1);
  },
);

channelTest(
  "a full name is no failure, and its letter is retried when it has room",
  async (rig) => {
    rig.answer = () => Promise.reject(new NameFullError());
    rig.take("a");
    await rig.host.advance(5000);
    assert.deepEqual([rig.dead.list(), rig.dead.awaitsRoom], [["a unhandled 0"], true]);
    assert.equal(rig.counters.failures, 0);
    assert(!rig.calls.includes("a!"));
  },
);

channelTest("a message does not overtake the dead letters of its name", async (rig) => {
  rig.dead.phase = "awaitingHandler";
  rig.take("a");
  assert.deepEqual([rig.dead.list(), rig.dead.awaitsRoom], [["a unhandled 0"], false]);
  rig.dead.phase = "awaitingRoom";
  rig.dead.isNameFull = true;
  rig.take("b");
  await rig.host.barrier();
  assert.deepEqual([rig.dead.letters.length, rig.dead.awaitsRoom], [2, true]);
  assert(rig.events.includes("full 2"));
  rig.dead.phase = "draining";
  rig.take("c");
  await rig.host.advance(10_000);
  assert.deepEqual([rig.calls, rig.channel.size], [[], 1]);
});

channelTest("a message that the dead letters cannot store stays, and backs off", async (rig) => {
  rig.dead.hasRoom = false;
  rig.answer = () => "unhandled";
  rig.take("a");
  await rig.host.advance(20_000);
  assert.deepEqual([rig.events, rig.channel.size], [[], 1]);
  assert(rig.calls.length < 12);
});

channelTest("a message whose ttl passes in the queue is skipped and counted", async (rig) => {
  const end = rig.holdHandlers();
  rig.take("a");
  rig.take("b", { deadlineMs: 100 });
  await rig.host.advance(100);
  end();
  await rig.host.barrier();
  assert.deepEqual([rig.calls, rig.counters.expired, rig.stored], [["a"], 1, [3, 0]]);
});

channelTest("a refusal is reported once, also if the report brings the next message", (rig) => {
  rig.answer = () => rig.calls.length === 1 ? "refused" : "taken";
  rig.onEvent = () => void rig.take("b");
  rig.take("a");
  rig.onEvent = () => {};
  assert.deepEqual([rig.events, rig.calls, rig.dead.list().length], [["refused 1"], ["a", "b"], 1]);
});

channelTest(
  "a handler's one transaction settles its message, even if it then throws",
  async (rig) => {
    rig.answer = ({ transaction }) => {
      assert.equal(transaction!(() => 5), 5);
      assert.throws(() => transaction!(() => {}), { code: "invalid_argument" });
      return fail();
    };
    rig.take("a");
    await rig.host.advance(1000);
    assert.deepEqual([rig.calls, rig.events, rig.stored], [["a"], ["ack 2"], [2, 0]]);
  },
);

channelTest("an attempt that has ended or was abandoned has no transaction", (rig) => {
  const attempts: ArrivedMessage[] = [];
  const verdicts = ["taken", "busy", new Promise<void>(() => {})] as const;
  rig.answer = (message) => verdicts[attempts.push(message) - 1];
  rig.take("a");
  rig.take("b");
  rig.channel.retry();
  rig.channel.announced(link, 9);
  assert.equal(attempts.length, 3);
  for (const { transaction } of attempts) {
    assert.throws(() => transaction!(() => {}), { code: "closed" });
  }
});

for (const statement of ["BEGIN", "COMMIT"] as const) {
  channelTest(
    `after a failed ${statement}, a message is asked for and handled again`,
    async (rig) => {
      rig.failOnce(statement);
      rig.take("a");
      await rig.host.barrier();
      assert.deepEqual([rig.events, rig.stored], [["dropped 1"], undefined]);
      rig.take("a");
      await rig.host.barrier();
      assert.deepEqual([rig.events.at(-1), rig.stored], ["ack 2", [2, 0]]);
    },
  );
}

channelTest("a failed commit drops what waits, and ignores the handler that runs", async (rig) => {
  rig.failOnce("COMMIT");
  rig.take("a");
  const end = rig.holdHandlers();
  rig.take("b");
  rig.take("c");
  await rig.host.barrier();
  assert.deepEqual([rig.channel.size, rig.held.total], [0, 0]);
  rig.take("a");
  end();
  await rig.host.barrier();
  assert.deepEqual([rig.calls, rig.stored], [["a", "b", "a"], undefined]);
});

channelTest("after a failed commit, a message has none of the next one's failures", async (rig) => {
  // A slow disk delays the commit, so the next message can fail before it.
  const { commits } = rig.store;
  const { flush } = commits;
  commits.flush = () => {};
  rig.take("a");
  rig.answer = fail;
  rig.take("b");
  await rig.host.advance(50);
  commits.flush = flush;
  rig.failOnce("COMMIT");
  commits.flush();
  assert.deepEqual([rig.events, rig.counters.failures], [["dropped 1"], 1]);
  rig.take("a");
  await rig.host.barrier();
  assert.deepEqual([rig.stored, rig.channel.sinceMs], [[1, 1], 50]);
});

channelTest("a commit that fails within the handler acknowledges nothing", async (rig) => {
  rig.take("a");
  rig.answer = ({ transaction }) => {
    assert.throws(() => transaction!((database) => database.exec("ROLLBACK")));
    return "taken";
  };
  rig.take("b");
  await rig.host.barrier();
  assert.deepEqual([rig.events, rig.stored], [["dropped 1"], undefined]);
});

channelTest(
  "a sender that is ahead replaces the queue, and its message starts afresh",
  async (rig) => {
    rig.answer = fail;
    rig.take("a");
    await rig.host.advance(200);
    rig.channel.announced(link, 2);
    assert.equal(rig.channel.size, 1, "the sender is not ahead of what was received");
    rig.channel.announced(link, 9);
    assert.deepEqual([rig.channel.size, rig.held.total, rig.host.pendingTimers], [0, 0, 0]);
    rig.take("b");
    await rig.host.barrier();
    assert.deepEqual([rig.channel.window.expected, rig.stored], [10, [9, 1]]);
    assert.equal(rig.channel.sinceMs, 200);
  },
);

channelTest("a commit that fails after the sender has moved ahead stalls nothing", async (rig) => {
  rig.failOnce("COMMIT");
  rig.take("a");
  rig.channel.announced(link, 9);
  await rig.host.barrier();
  rig.take("b");
  await rig.host.barrier();
  assert.deepEqual([rig.events, rig.stored], [["dropped 9", "ack 10"], [10, 0]]);
});

channelTest("a probe repeats a drop until the retransmission or the next link", (rig) => {
  const { channel, events } = rig;
  const probe = (on: PeerLink, base: number): string[] => {
    events.length = 0;
    channel.probed(on, base);
    return events;
  };
  rig.holdHandlers();
  assert.deepEqual(probe(link, 1), []);
  channel.reportDrop();
  assert.deepEqual(probe(link, 1), ["dropped 1"]);
  rig.take("a");
  assert.deepEqual(probe(link, 1), []);
  channel.reportDrop();
  channel.announced(otherLink, 1);
  assert.deepEqual(probe(otherLink, 1), []);
  assert.deepEqual(probe(otherLink, 5), ["dropped 5"], "the announcement was lost");
});

channelTest("a channel buffers 8 MiB, or one larger message, and again once it is empty", (rig) => {
  const large = new Uint8Array(3 << 20);
  rig.answer = () => "busy";
  for (let round = 0; round < 2; round++) {
    assert.deepEqual([rig.take(large), rig.take(large), rig.take(large)], [true, true, false]);
    rig.channel.letGo();
    assert.equal(rig.held.total, 0);
  }
  assert(rig.take(new Uint8Array(9 << 20)));
});

channelTest("without room in the shared quota, a channel asks for room and refuses", (rig) => {
  rig.held.hold("other", 64 << 20);
  assert(!rig.take("a"));
  assert.deepEqual([rig.events, rig.calls], [["makeRoom"], []]);
});

channelTest("letting go keeps the running message, and asks for the others again", (rig) => {
  rig.holdHandlers();
  for (const body of ["a", "b", "c"]) rig.take(body);
  rig.channel.letGo();
  rig.channel.letGo();
  assert.deepEqual([rig.events, rig.channel.size], [["dropped 2"], 1]);
});

channelTest("letting go ends the wait for a retry", (rig) => {
  rig.answer = () => "busy";
  rig.take("a");
  rig.channel.letGo();
  assert.deepEqual([rig.events, rig.host.pendingTimers], [["dropped 1"], 0]);
});

for (const error of [undefined, new Error("broken")]) {
  const outcome = error === undefined ? "succeeds" : "fails";
  channelTest(`a channel without a link is idle once its handler ${outcome}`, async (rig) => {
    const end = rig.holdHandlers();
    rig.take("a");
    rig.channel.linkDown(link);
    end(error);
    await rig.host.barrier();
    assert.deepEqual([rig.events, rig.channel.size, rig.host.pendingTimers], [["idle"], 0, 0]);
  });
}

channelTest("a closed channel commits what it handled, and holds and says nothing", async (rig) => {
  rig.take("a");
  rig.answer = () => "busy";
  rig.take("b");
  rig.channel.close();
  await rig.host.barrier();
  assert.deepEqual([rig.stored, rig.held.total, rig.host.pendingTimers], [[2, 0], 0, 0]);
  assert.deepEqual([rig.channel.closed, rig.events], [true, ["idle"]]);
});

channelTest("a redelivered message is recorded on disk for as long as it runs", async (rig) => {
  const end = rig.holdHandlers();
  rig.take("a", redelivered);
  assert.deepEqual(rig.calls, []);
  await rig.host.barrier();
  rig.channel.letGo();
  assert.deepEqual([rig.calls, rig.hasStartRecord], [["a!"], true]);
  end();
  await rig.host.barrier();
  assert(!rig.hasStartRecord);
});

channelTest("a message that no earlier process has seen is not recorded", async (rig) => {
  const end = rig.holdHandlers();
  rig.take("a", redelivered);
  rig.take("b");
  await rig.host.barrier();
  end();
  await rig.host.barrier();
  assert.deepEqual([rig.calls, rig.hasStartRecord], [["a!", "b"], false]);
});

channelTest("a close is not counted as a loss of the running message", async (rig) => {
  rig.holdHandlers();
  rig.take("a", redelivered);
  await rig.host.barrier();
  rig.channel.close();
  assert(!rig.hasStartRecord);
});

channelTest("a message that keeps ending the process is named, then dead-lettered", async (rig) => {
  for (let loss = 0; loss < 3; loss++) await rig.crashInHandler();
  assert.match(rig.suspectLabels[0], /"custom.job" from sender/);
  rig.dead.hasRoom = false;
  rig.take("a", redelivered);
  assert.deepEqual(rig.slotRequests, [], "it does not run even while it cannot be stored");
  rig.dead.hasRoom = true;
  await rig.host.advance(100);
  assert.deepEqual([rig.dead.list(), rig.calls.length, rig.stored], [["a failed 2"], 3, [2, 0]]);
});

channelTest("a suspect that is let go withdraws its request for a slot", async (rig) => {
  await rig.crashInHandler();
  rig.take("a", redelivered);
  rig.channel.letGo();
  rig.take("a", redelivered);
  rig.take("b", redelivered);
  await rig.host.barrier();
  assert.deepEqual(rig.slotRequests.map((it) => it.signal.aborted), [true, false]);
});
