import type { EnrolRequest } from "@mycnet/protocols/joining";
import { Removals } from "@mycnet/protocols/removals";
import assert from "node:assert/strict";
import type { Identity } from "../../../../core/contracts/identity.ts";
import { type Member, memberEvent } from "../../../../core/contracts/membership.ts";
import type { PeerInfo } from "../../../../core/contracts/peers.ts";
import { MycnetError } from "../../../../core/kernel/errors.ts";
import { fakeHost } from "../../../../tests/doubles/kernel.ts";
import { createHost } from "../../../../core/kernel/real_host.ts";
import type { AuditEntry } from "../../../shared/node/audit.ts";
import { verifyRates, WorkloadEnroller } from "./enroller.ts";
import {
  failedForMs,
  forgetLongLeft,
  ForgottenNodes,
  leftForMs,
  maxForgotten,
} from "./forgotten.ts";

/** An enroller whose platform takes a credential for the id of a worker, unless it is `forged`. */
function setUp() {
  const seen = { reviews: 0, audit: [] as AuditEntry[] };
  const enroller = new WorkloadEnroller({
    host: fakeHost(),
    source: {
      method: "test",
      verify({ id, type }) {
        seen.reviews++;
        if (id === "forged") throw new MycnetError("permission_denied", "forged");
        return Promise.resolve({ id, type, tags: {} });
      },
    },
    identity: { self: { id: "own" } as Identity["self"], removals: new Removals() },
    issuer: { issue: () => Promise.resolve({ certificate: "", authorities: "", validUntil: 0 }) },
    peers: { get: (id) => ({ type: "sclerotia", generation: id === "full" ? 1 : 0 }) as PeerInfo },
    audit: [{ note: (it) => void seen.audit.push(it) }],
    signal: new AbortController().signal,
  });
  const ask = (id: string, from: string, type = "rhizomorph") =>
    enroller.enrol({ id, credential: id, type } as EnrolRequest, `${from}:1`)
      .then(() => "granted", (error) => error.code);
  return { seen, ask };
}

Deno.test("strangers cause a bounded number of reviews, and one cannot shut out others", async () => {
  const { seen, ask } = setUp();
  for (let n = 0; n < 500; n++) await ask("forged", "10.0.0.1");
  assert.equal(seen.reviews, verifyRates.address.burst);
  assert.equal(await ask("forged", "10.0.0.1"), "overloaded");
  assert.equal(await ask("worker", "10.0.0.2"), "granted");
  for (let n = 0; n < 250; n++) await ask("forged", `10.0.1.${n}`);
  assert.equal(seen.reviews, verifyRates.total.burst);
});

Deno.test("a worker does not get the id of a sclerotium", async () => {
  const { seen, ask } = setUp();
  for (const id of ["own", "full"]) assert.equal(await ask(id, "10.0.0.1"), "permission_denied");
  assert.deepEqual(seen.audit.map((it) => it.node), ["own", "full"]);
  assert.equal(await ask("known-only-by-address", "10.0.0.1"), "granted");
});

Deno.test("a sclerotium that reaches its own former process is told to ask another", async () => {
  assert.equal(await setUp().ask("own", "10.0.0.1", "sclerotia"), "unavailable");
});

Deno.test("a bounded number of forgotten workloads count as left, until they return", () => {
  const host = createHost();
  using forgotten = new ForgottenNodes(host, (tags) => "pod" in tags);
  const tell = (type: "reaped" | "joined", id: string, tags: object = { pod: "" }) =>
    host.emit(memberEvent, { type, member: { id, tags } as Member });
  for (let n = 0; n <= maxForgotten; n++) tell("reaped", `w${n}`);
  tell("reaped", "machine", {});
  tell("joined", "w2");
  const states = ["w0", "w1", "w2", "machine"].map((id) => forgotten.stateOf(id));
  assert.deepEqual(states, [undefined, "left", undefined, undefined]);
});

Deno.test("a worker forgets only the workers that left or failed long ago", async () => {
  const old = { state: "left", since: 0, tags: { pod: "" } };
  const changes = {
    old: {},
    recent: { since: 1 },
    failed: { state: "dead" },
    machine: { tags: {} },
    full: { node: { type: "sclerotia" } },
  };
  const all = Object.entries(changes).map(([id, it]) => ({ ...old, id, ...it }) as Member);
  const forgotten: string[] = [];
  const membership = {
    members: () => all,
    member: (id: string) => all.find((it) => it.id === id),
    forceLeave: (id: string) => Promise.resolve(void forgotten.push(id)),
  };
  await forgetLongLeft(membership, (tags) => "pod" in tags, leftForMs);
  assert.deepEqual(forgotten.splice(0), ["old"]);
  await forgetLongLeft(membership, (tags) => "pod" in tags, failedForMs);
  assert.deepEqual(forgotten, ["old", "recent", "failed"]);
});
