import assert from "node:assert/strict";
import type { Peers } from "../../../../core/contracts/peers.ts";
import { decodeFormat } from "../../../shared/node/cluster_format.ts";
import { currentRelease } from "../../../shared/node/release.ts";
import { firstRecords } from "./format.ts";

function firstFormat(...releases: (number | undefined)[]): number {
  const peers = { list: () => releases.map((release) => ({ release })) } as unknown as Peers;
  return decodeFormat(firstRecords(peers).entries[0]?.value);
}

Deno.test("a new cluster is finalized unless it has an older node", () => {
  assert.equal(firstFormat(), currentRelease);
  assert.equal(firstFormat(undefined, currentRelease + 1), currentRelease);
  assert.equal(firstFormat(currentRelease, currentRelease - 1), currentRelease - 1);
  assert.equal(firstFormat(2), currentRelease - 1);
});
