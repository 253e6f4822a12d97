/**
 * Spore fixtures for tests and benchmarks: fake signatures, and gossiping tables in virtual time.
 */
import { createHash } from "node:crypto";
import type { NodeType } from "../identity.ts";
import {
  defaultSporeTableConfig,
  encodeSpore,
  readSpore,
  type SignedSpore,
  type SporeFields,
  SporeGossip,
  type SporeKind,
  type SporeOutcome,
  SporeTable,
  type SporeTableSetup,
  type SporeTime,
} from "./mod.ts";

export const hasher = (data: Uint8Array | string) =>
  createHash("sha256").update(data).digest("hex");
export const start: SporeTime = { monotonicMs: 0, wallMs: 1_800_000_000_000 };

const tiers = ["primary", "seed", "latent"] as const;
const read: SporeKind["read"] = ({ body }) => {
  if (body[0] === 0xff) throw new Error("nonsense");
};
const kinds = new Map<string, SporeKind>([
  ["value", { tiers, owned: false, read }],
  ["node", { tiers, owned: true, read }],
]);
const seal = (bytes: Uint8Array) => Uint8Array.fromHex(hasher(bytes).repeat(2));

/**
 * Returns a signed spore. Its certificate is as long as a real chain, and matches the spore unless
 * `certified` overrides it.
 */
export function sporeOf(
  over: Partial<SporeFields> = {},
  certified: Partial<SporeFields> = {},
): SignedSpore {
  const fields: SporeFields = {
    cluster: "test",
    kind: "value",
    subject: "x",
    tier: "latent",
    origin: "a",
    type: "sclerotia",
    trust: 100,
    clock: start.wallMs * 1000,
    sequence: 0,
    bound: false,
    expiresAt: 0,
    body: Uint8Array.of(1),
    ...over,
  };
  const bytes = encodeSpore(fields);
  const { origin, type, trust } = { ...fields, ...certified };
  return [bytes, seal(bytes), [
    new TextEncoder().encode(`${origin} ${type} ${trust}`.padEnd(1000)),
  ]];
}

/** Returns a table that treats the node `revoked` as removed. */
export function tableOf(over: Partial<SporeTableSetup> = {}): SporeTable {
  return new SporeTable({
    self: "self",
    cluster: "test",
    kinds,
    hasher,
    config: () => defaultSporeTableConfig,
    verify([bytes, signature, [certificate]]) {
      const [id, type, trust] = new TextDecoder().decode(certificate).split(" ", 3);
      if (id === "revoked") return { ok: false, reason: "removed", lapsed: true };
      if (seal(bytes).toHex() !== signature.toHex()) return { ok: false, reason: "forged" };
      return {
        ok: true,
        principal: { cluster: "test", id, type: type as NodeType },
        tags: { trust },
      };
    },
    changed() {},
    contested() {},
    ...over,
  });
}

/** One end of a link. */
export interface End {
  readonly owner: Member;
  readonly peer: Member;
  back: End;
}

/** A node of the simulated cluster. */
export interface Member {
  readonly id: string;
  readonly table: SporeTable;
  readonly gossip: SporeGossip<End>;
  readonly links: End[];
  /** The result of its last anti-entropy session. */
  outcome?: SporeOutcome;
}

/** The message latency and the gossip interval, in ms. */
export const hopMs = 10;
export const beatMs = 10_000;

/** A simulated cluster in which every message takes one hop. */
export class SimulatedCluster {
  readonly members: Member[];
  now = start;
  /** The total bytes sent, including each frame's 12-byte header. */
  bytes = 0;
  /** Returns how many copies of a message arrive. */
  fate: (from: End, message: Uint8Array) => number = () => 1;
  /** True for nodes that membership reports as alive. */
  isAlive: (id: string) => boolean = () => false;
  readonly #random: () => number;
  #awake = new Set<End>();

  constructor(size: number, random: () => number) {
    this.#random = random;
    this.members = Array.from({ length: size }, (_, at) => this.#member(`n${at}`));
  }

  /** True if all tables are equal. */
  get agrees(): boolean {
    return this.members.every(({ table }) => table.sum === this.members[0].table.sum);
  }

  /** Links two members without calling `handleLinkUp`. */
  link(a: Member, b: Member): End {
    const there = { owner: a, peer: b } as End;
    there.back = { owner: b, peer: a, back: there };
    a.links.push(there);
    b.links.push(there.back);
    return there;
  }

  /** Links the members in a ring, and each to `chords` random others. */
  mesh(chords: number): void {
    const { members } = this;
    members.forEach((a, at) => {
      const drawn = Array.from(
        { length: chords },
        () => Math.floor(this.#random() * members.length),
      );
      for (const b of [(at + 1) % members.length, ...drawn].map((it) => members[it])) {
        if (a !== b && !a.links.some(({ peer }) => peer === b)) this.link(a, b);
      }
    });
  }

  publish({ id, table, gossip }: Member, over: Partial<SporeFields> = {}): void {
    const spore = readSpore(
      sporeOf({ origin: id, clock: this.now.wallMs * 1000, ...over }),
      hasher,
    )!;
    table.put({ spore, value: undefined, provableUntil: Infinity });
    gossip.spread(spore.key);
  }

  /** Runs until `isDone` or the time limit. Returns the elapsed time. */
  run(mostMs: number, isDone = () => false): number {
    let ms = 0;
    for (; ms < mostMs && !isDone(); ms += hopMs) this.#step();
    return ms;
  }

  #step(): void {
    const sent: [End, Uint8Array][] = [];
    for (const end of this.#awake) {
      for (let it; (it = end.owner.gossip.poll(end, this.now));) sent.push([end, it]);
    }
    this.#awake.clear();
    const now = this.now = {
      monotonicMs: this.now.monotonicMs + hopMs,
      wallMs: this.now.wallMs + hopMs,
    };
    for (const [end, message] of sent) {
      this.bytes += message.length + 12;
      for (let times = this.fate(end, message); times > 0; times--) {
        end.peer.gossip.handleMessage(end.back, message, now);
      }
    }
    // Rounds are staggered, starting in the middle of the interval.
    const steps = beatMs / hopMs;
    for (
      let at = (now.monotonicMs / hopMs + steps / 2) % steps;
      at < this.members.length;
      at += steps
    ) {
      this.members[at].gossip.handleBeat(now);
    }
  }

  #member(id: string): Member {
    const table = tableOf({ self: id });
    const links: End[] = [];
    const gossip = new SporeGossip<End>({
      table,
      fanout: () => 3,
      links: () => links,
      isThere: (node) => this.isAlive(node) || links.some(({ peer }) => peer.id === node),
      random: this.#random,
      wake: (end) => this.#awake.add(end),
      exchanged: (_, outcome) => member.outcome = outcome,
      answer() {},
      refused() {},
      heard() {},
    });
    const member: Member = { id, table, gossip, links };
    return member;
  }
}
