/** Release numbers. They are separate from the package's version, which projects pin. */
import type { Hello } from "@mycnet/protocols/negotiation";

/** The number of this release. docs/operations/upgrading.md lists the earlier ones. */
export const currentRelease = 11;

/** The gossip tag that holds a node's release. */
export const releaseTag = "mycnet.rel";

/** Parses a release number that another node sent. */
export function parseRelease(text: string | undefined): number | undefined {
  return text !== undefined && /^[1-9]\d{0,5}$/.test(text) ? Number(text) : undefined;
}

/** Returns the release of a hello's sender. One that states none counts as the oldest. */
export function releaseOfHello({ extensions }: Hello): number {
  return parseRelease(extensions?.release) ?? 1;
}

/** Returns the release that gossip tags show. */
export function releaseOfTags(tags: Readonly<Record<string, string>>): number | undefined {
  return parseRelease(tags[releaseTag]);
}
