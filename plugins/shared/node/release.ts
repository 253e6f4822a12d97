/** Release numbers. They are separate from the package's version, which projects pin. */
import type { Hello } from "@mycnet/protocols/negotiation";

/** The number of this release. docs/operations/upgrading.md lists the earlier ones. */
export const currentRelease = 10;

/** The gossip tag that holds a node's release. */
export const releaseTag = "mycnet.rel";

/** Parses a release number that another node sent. */
export function parseRelease(text: string | undefined): number | undefined {
  return text !== undefined && /^[1-9]\d{0,5}$/.test(text) ? Number(text) : undefined;
}

/**
 * Returns the release of a hello's sender. Releases 1 to 3 do not state it: 3 is the first to offer
 * extensions, and 2 the first to report the address at which it sees its peer.
 */
export function releaseOfHello({ extensions, seen }: Hello): number {
  return parseRelease(extensions?.release) ?? (extensions ? 3 : seen ? 2 : 1);
}

/** Returns the release that gossip tags show. Those of releases 2 and 3 look alike: undefined. */
export function releaseOfTags(tags: Readonly<Record<string, string>>): number | undefined {
  const isFirst = tags.ver !== undefined && tags.gen === undefined;
  return parseRelease(tags[releaseTag]) ?? (isFirst ? 1 : undefined);
}
