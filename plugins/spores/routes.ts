/** The handlers of the admin routes under /api/v1/spores. */
import { decode } from "@mycnet/protocols/codec";
import {
  decidedBy,
  type HeldSpore,
  type SporeRank,
  type SporeTier,
  sporeTiers,
  sporeValidation,
} from "@mycnet/protocols/spore";
import { inspect } from "node:util";
import {
  didYouMean,
  MycnetError,
  type SporeExchange,
  type SporeExchangeResult,
  type Spores,
  textOf,
} from "../../core/mod.ts";
import type { NetworkEntry, NodeEntry } from "./kinds.ts";
import { latestNodes, ofKind } from "./registry.ts";

/** The maximum number of subjects in one explanation. */
const maxSubjects = 1000;
/** The largest value that is previewed, and the preview's length in characters. */
const preview = { bytes: 2048, length: 60 };

/** The contents of a node's spore table. Times are ms since 1970. */
export interface SporesView {
  readonly tiers: readonly {
    tier: SporeTier;
    validation: string;
    /** For the primary tier: `high`, or `none` on a node without keys, which cannot sign. */
    encryption?: "high" | "none";
    spores: number;
    exchanges: string[];
  }[];
  readonly histories:
    readonly (NetworkEntry & { id: string; tier: SporeTier; by: string; at: number })[];
  readonly nodes:
    readonly (NodeEntry & { id: string; tiers: SporeTier[]; seenAt?: number | undefined })[];
  readonly stores: readonly { name: string; values: number; deletions: number }[];
}

/** The spores about one subject, the winner first. */
export interface Explanation {
  readonly key: string;
  /** A preview of the winner's value, or its node's address. */
  readonly says: string;
  /** `lostBy` is the first ranking field in which a spore lost to the one that beat it. */
  readonly spores:
    readonly (SporeRank & { origin: string; lostBy?: keyof SporeRank | undefined })[];
}

/** The outcome of one exchange. */
export type SessionView = SporeExchangeResult | {
  readonly tier: SporeTier;
  readonly error: string;
};

/** Runs one session of every exchange. */
export async function exchangeNow(
  exchanges: Iterable<SporeExchange>,
  signal: AbortSignal,
): Promise<{ sessions: SessionView[] }> {
  const sessions = [...exchanges].map((it): Promise<SessionView> =>
    it.exchange(signal).catch((error) => ({ tier: it.tier, error: textOf(error) }))
  );
  return { sessions: await Promise.all(sessions) };
}

/** Lists the tiers, histories, nodes and stores of this node's spore table. */
export function overview(
  { table, now }: Spores,
  exchanges: readonly SporeExchange[],
  signs: boolean,
): SporesView {
  return {
    tiers: sporeTiers.map((tier) => ({
      tier,
      validation: sporeValidation[tier].level,
      ...(tier === "primary" && { encryption: signs ? "high" : "none" }),
      spores: table.tier(tier).size,
      exchanges: exchanges.filter((it) => it.tier === tier).map((it) => it.id),
    })),
    histories: ofKind(table, "network").map((
      { spore: { subject, tier, origin, clock }, value },
    ) => (
      { id: subject, tier, by: origin, at: Math.floor(clock / 1000), ...value as NetworkEntry }
    )).sort((a, b) => b.epoch - a.epoch),
    nodes: [...latestNodes(table)].sort(([a], [b]) => a < b ? -1 : 1).map(([id, entry]) => {
      const seenAt = Math.floor(now.wallMs - table.ageMs(id, now));
      const tiers = table.about(`node/${id}`).map((it) => it.spore.tier);
      return { id, ...entry, tiers, seenAt: seenAt > 0 ? seenAt : undefined };
    }),
    stores: [...Map.groupBy(ofKind(table, "store"), (it) => it.spore.subject.split("/", 1)[0])]
      .sort(([a], [b]) => a < b ? -1 : 1).map(([name, all]) => {
        const values = all.filter(({ spore }) => spore.body.length > 0).length;
        return { name, values, deletions: all.length - values };
      }),
  };
}

function says({ spore: { kind, body }, value }: HeldSpore): string {
  if (kind === "node") return (value as NodeEntry).addresses[0] ?? "";
  if (kind !== "store") return "";
  if (body.length === 0) return "deleted";
  if (body.length > preview.bytes) return `${body.length} bytes`;
  try {
    const text = inspect(decode(body), { breakLength: Infinity, compact: true });
    return text.length > preview.length ? `${text.slice(0, preview.length - 1)}…` : text;
  } catch {
    return `${body.length} bytes (not decodable)`;
  }
}

/**
 * Explains which spore won for a subject, and why.
 * @param subject With its kind, or without to match all kinds. A store matches its values, and a
 * node also matches the values that it wrote.
 * @returns The first subjects, and how many more there are.
 */
export function explain(
  { table }: Spores,
  subject: string,
): { subjects: Explanation[]; more: number } {
  const all = [...new Set(sporeTiers.flatMap((it) => [...table.tier(it).keys()]))].sort();
  const bare = (key: string) => key.slice(key.indexOf("/") + 1);
  const values = new Set(
    ofKind(table, "store").filter(({ spore, replaced }) =>
      spore.subject.startsWith(`${subject}/`) || [spore.origin, replaced?.origin].includes(subject)
    ).map(({ spore }) => spore.key),
  );
  const keys = all.filter((key) => key === subject || bare(key) === subject || values.has(key));
  if (keys.length === 0) {
    const hint = didYouMean(subject, all.slice(0, 1000).map(bare));
    throw new MycnetError(
      "not_found",
      `this node has no spore for ${JSON.stringify(subject)}${hint}`,
      {
        remedy:
          "Specify a node, a latent store or <store>/<key>. `mycnet spores` lists nodes and " +
          "stores.",
      },
    );
  }
  const row = (it: NonNullable<HeldSpore["replaced"]>, winner: SporeRank) => {
    const { tier, origin, clock, sequence, trust, hash } = it;
    return { tier, origin, clock, sequence, trust, hash, lostBy: decidedBy(it, winner) };
  };
  const subjects = keys.slice(0, maxSubjects).map((key) => ({
    key,
    says: says(table.about(key)[0]),
    spores: table.about(key).flatMap(({ spore, replaced }, _, [winner]) => [
      row(spore, winner.spore),
      ...replaced === undefined ? [] : [row(replaced, spore)],
    ]),
  }));
  return { subjects, more: keys.length - subjects.length };
}
