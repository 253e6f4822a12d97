/**
 * Stories of a group in testdata/stories.txt: what happens, line by line, and indented below it what
 * must be the case then. Nothing moves but what a line says: no message, no write, no time.
 *
 *     members 1 2 3, learner 4       a new group
 *     2 has 1a 1b 3c                 its log instead, as (term)(command), before anything else happens
 *     1 times out                    its timer fires; before that as much time passes for all as it takes
 *     1 2 3 talk                     they exchange messages and write to disk until all is said; the rest
 *                                    of what was on the way is lost
 *     1 2 3 talk until 1 leader      ... or until it can be said of a member
 *     2 stalls, 2 writes             its disk ends no write from now on, or does again
 *     2 crashes, 2 starts            without what its disk has not written, and what was on the way
 *     3 loses 1                      its connection to 1 breaks
 *     1 takes x, 1 reads             a command, a read
 *     1 compacts                     a snapshot takes the place of its log
 *     1 wants 1 2 4, learner 5       a change of members
 *     1 hands over to 2
 *
 * An indented line is what came of the line above it, or a member as it is then: its role, its term, and
 * its log. An entry is its term and its command, `.` for the one that begins a term, or the members in
 * braces; what stands before `|` is committed as far as the member knows; `[5]` is a snapshot up to 5.
 */
import assert from "node:assert/strict";
import type { RaftEntry } from "./entry.ts";
import { decodeMembership, type RaftMember } from "./membership.ts";
import type { RaftMessage } from "./messages.ts";
import { members, TestMember } from "../../tests/doubles/protocols/raft.ts";

const idsOf = (text: string) => text.trim().split(/[ ,]+/).map(Number);

function parseMembers(text: string): RaftMember[] {
  const [voters, learners] = text.split(/, learners? /);
  return members(idsOf(voters!), learners ? idsOf(learners) : []);
}

class Story {
  readonly #all = new Map<number, TestMember>();
  readonly #stalled = new Set<number>();
  #onTheWay: RaftMessage[] = [];
  #outcome: string[] = [];
  #nowMs = 0;

  readonly #lines: readonly (readonly [RegExp, (...words: string[]) => void])[] = [
    [/^members (.+)$/, (text) => {
      const first = parseMembers(text!);
      for (const { id } of first) this.#add(id, first);
    }],
    [/^(\d+) joins$/, (id) => this.#add(Number(id), [])],
    [/^(\d+) has (.+)$/, (id, text) => {
      const it = this.#get(id!);
      it.disk.entries = text!.split(" ").map((word, at) => ({
        index: at + 1,
        term: parseInt(word),
        kind: "command",
        payload: new TextEncoder().encode(word.replace(/^\d+/, "")),
      }));
      it.disk.ballot = { term: it.disk.entries.at(-1)!.term, vote: 0 };
      it.start(this.#nowMs);
    }],
    [/^(\d+) times out$/, (id) => {
      const { machine } = this.#get(id!);
      this.#nowMs = Math.max(this.#nowMs, machine!.nextTimerMs);
      machine!.handleTimer(this.#nowMs);
    }],
    [/^([\d ]+) talk$/, (ids) => this.#talk(idsOf(ids!), () => false)],
    [
      /^([\d ]+) talk until (.+)$/,
      (ids, text) =>
        this.#talk(idsOf(ids!), () => this.#states().some((it) => it.startsWith(text!))),
    ],
    [/^(\d+) stalls$/, (id) => this.#stalled.add(Number(id))],
    [/^(\d+) writes$/, (id) => this.#stalled.delete(Number(id))],
    [/^(\d+) crashes$/, (id) => {
      this.#get(id!).disk.pending = [];
      this.#get(id!).crash();
      this.#onTheWay = this.#onTheWay.filter(({ from, to }) => ![from, to].includes(Number(id)));
    }],
    [/^(\d+) starts$/, (id) => this.#get(id!).start(this.#nowMs)],
    [
      /^(\d+) loses (\d+)$/,
      (id, from) => this.#get(id!).machine!.handleDisconnected(Number(from), this.#nowMs),
    ],
    [
      /^(\d+) takes (\w+)$/,
      (id, word) => this.#came(this.#get(id!).machine!.propose(new TextEncoder().encode(word))),
    ],
    [/^(\d+) reads$/, (id) => this.#came(this.#get(id!).machine!.read())],
    [/^(\d+) compacts$/, (id) => this.#get(id!).compact()],
    [
      /^(\d+) wants (.+)$/,
      (id, text) => this.#came(this.#get(id!).machine!.changeMembers(parseMembers(text!))),
    ],
    [
      /^(\d+) hands over to (\d+)$/,
      (id, to) => this.#came(this.#get(id!).machine!.transferLeadership(Number(to))),
    ],
  ];

  /** One line of a story, with what is indented below it. */
  tell(line: string, expected: readonly string[]): void {
    this.#outcome = [];
    const [pattern, run] = this.#lines.find(([pattern]) => pattern.test(line)) ??
      assert.fail(`nobody knows how to "${line}"`);
    run(...pattern.exec(line)!.slice(1));
    for (const it of this.#all.values()) if (it.machine) it.drain();
    const actual = [...this.#outcome, ...this.#states()];
    const missing = expected.filter((it) => !actual.includes(it));
    assert.deepEqual(missing, [], `after "${line}":\n${actual.join("\n")}\n`);
  }

  #get(id: string): TestMember {
    return this.#all.get(Number(id)) ?? assert.fail(`there is no ${id}`);
  }

  #add(id: number, first: readonly RaftMember[]): void {
    const watcher = {
      send: (message: RaftMessage) => void this.#onTheWay.push(message),
      read: ({ granted }: { granted: boolean }) =>
        void this.#outcome.push(`${id} ${granted ? "may" : "may not"} read`),
    };
    this.#all.set(
      id,
      new TestMember(id, () => 0.5, { maxLogBytes: 1 }, watcher, { members: first }, this.#nowMs),
    );
  }

  #came(result: unknown): void {
    if (typeof result === "string") this.#outcome.push(result);
  }

  #talk(ids: readonly number[], isEnough: () => boolean): void {
    const talking = ids.map((id) => this.#get(String(id))).filter(({ machine }) => machine);
    for (let turns = 0; turns < 1000; turns++) {
      for (const it of talking) it.drain();
      const writing = talking.filter((it) =>
        it.disk.pending.length > 0 && !this.#stalled.has(it.id)
      );
      if (isEnough()) return;
      const heard = this.#onTheWay.splice(0).filter(({ from, to }) =>
        ids.includes(from) && ids.includes(to)
      );
      if (writing.length + heard.length === 0) return;
      for (const it of writing) it.sync(this.#nowMs);
      for (const it of heard) {
        this.#get(String(it.to)).machine?.handleMessage(it, this.#nowMs);
      }
    }
    assert.fail("they never stop talking");
  }

  #states(): readonly string[] {
    return [...this.#all.values()].map((it) => this.#describe(it));
  }

  #describe({ id, machine, disk }: TestMember): string {
    const { snapshot, entries } = disk;
    const words = entries.map((entry) => `${entry.term}${this.#sayEntry(entry)}`);
    if (snapshot.index > 0) words.unshift(`[${snapshot.index}]`);
    if (machine === undefined) return `${id} down: ${words.join(" ")}`;
    const before = snapshot.index > 0 ? snapshot.index - 1 : 0;
    words.splice(machine.commitIndex - before, 0, "|");
    return `${id} ${machine.role} of term ${machine.term}: ${words.join(" ")}`;
  }

  #sayEntry({ kind, payload }: RaftEntry): string {
    if (kind === "empty") return ".";
    if (kind === "command") return new TextDecoder().decode(payload);
    const { members, previous } = decodeMembership(payload);
    const list = (it: readonly RaftMember[]) => it.map(({ id, votes }) => votes ? id : `(${id})`);
    return `{${
      [members, ...(previous ? [previous] : [])].map((it) => list(it).join(" ")).join(" and ")
    }}`;
  }
}

const text = Deno.readTextFileSync(new URL("./testdata/stories.txt", import.meta.url));
for (const part of text.split(/^# /m).slice(1)) {
  const [title, ...lines] = part.split("\n").filter((line) => line !== "");
  Deno.test(title!, () => {
    const story = new Story();
    while (lines.length > 0) {
      const line = lines.shift()!;
      const end = lines.findIndex((it) => !it.startsWith("  "));
      const expected = lines.splice(0, end < 0 ? lines.length : end).map((it) => it.trim());
      story.tell(line, expected);
    }
  });
}
