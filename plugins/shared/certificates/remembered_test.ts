import assert from "node:assert/strict";
import { testAuthority } from "../../../tests/harness/test_ca.ts";
import { cachingChainCheck } from "./chain.ts";
import { parsePem } from "./credentials.ts";

Deno.test("a chain that was good counts only within its dates and under the same authorities", async () => {
  await using authority = await testAuthority(["a"]);
  const { certificate, authorities } = await authority.credentials("a");
  const chain = parsePem(certificate, "chain").map(({ raw }) => raw);
  const roots = parsePem(authorities, "roots");
  const check = cachingChainCheck();
  const nowMs = Date.now();
  const first = check(chain, roots, nowMs);
  assert.ok(first.ok);
  assert.equal(check(chain, roots, nowMs + 1), first);
  assert.equal(check(chain, roots, first.expiresAt + 1).ok, false);
  assert.equal(check(chain, roots, nowMs - 86_400_000).ok, false);
  assert.equal(check(chain, [], nowMs).ok, false);
});
