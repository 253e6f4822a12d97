import assert from "node:assert/strict";
import fc from "fast-check";
import { headerBytes } from "../frame/mod.ts";
import {
  admit,
  type Bearer,
  encodeJoin,
  FailedAttemptLimiter,
  formatToken,
  guessesMs,
  idBeside,
  type Invitation,
  joinLimits,
  joinProof,
  type JoinToken,
  maxGuesses,
  parseToken,
  readAnswer,
  readEnrolRequest,
  readGreeting,
  readReachAnswer,
  readReachRequest,
  readRequest,
} from "./mod.ts";

const bytes = (length: number) => fc.uint8Array({ minLength: length, maxLength: length });
const tokens: fc.Arbitrary<JoinToken> = fc.record({
  id: bytes(4),
  secret: bytes(16),
  authority: bytes(32),
  addresses: fc.array(
    fc.constantFrom("10.0.0.1:7000", "[fd00::1]:7000", "a.example:443"),
    { minLength: 1, maxLength: 4 },
  ),
  type: fc.constantFrom("sclerotia", "rhizomorph", "hyphae"),
  expiresAt: fc.integer({ min: 0, max: 4_000_000_000 }).map((seconds) => seconds * 1000),
}, { noNullPrototype: true });

Deno.test("a token says what it was made of, and is one word", () => {
  fc.assert(fc.property(tokens, (token) => {
    const text = formatToken(token);
    assert.match(text, /^mycnet_[\w-]+$/);
    assert.deepEqual(parseToken(`  ${text}\n`), token);
  }));
});

Deno.test("a token that was copied in part or mistyped is told from one that does not count", () => {
  fc.assert(fc.property(tokens, fc.nat(), (token, at) => {
    const text = formatToken(token);
    const cut = 7 + at % (text.length - 7);
    assert.throws(
      () => parseToken(text.slice(0, cut)),
      /corrupt or incomplete: copy the whole token/,
    );
    const other = text[cut] === "A" ? "B" : "A";
    // The last character may hold bits that mean nothing.
    if (cut < text.length - 1) {
      assert.throws(() => parseToken(text.slice(0, cut) + other + text.slice(cut + 1)), /corrupt/);
    }
  }));
  assert.throws(() => parseToken("SWMTKN-1-49nj1"), /starts with mycnet_/);
});

const invitation: Invitation = { type: "rhizomorph", uses: 1, expiresAt: 1000, revoked: false };
const bearer: Bearer = { type: "rhizomorph", id: "b", exact: false, joinedAs: undefined };
/** Why somebody is refused, or as whom let in. */
const verdict = (
  terms: Partial<Invitation> = {},
  used = 0,
  who: Partial<Bearer> = {},
  nowMs = 999,
) => {
  const it = admit({ ...invitation, ...terms }, used, { ...bearer, ...who }, nowMs);
  return it.ok ? it.id : it.message;
};

Deno.test("a place belongs to the key that took it, and to no other", () => {
  assert.equal(verdict(), "b");
  assert.equal(verdict({}, 1, { joinedAs: "b" }), "b");
  assert.equal(verdict({}, 1, { joinedAs: "b", id: "other" }), "b", "it stays who it became");
  assert.match(verdict({}, 1), /already been used by another machine/);
  assert.equal(verdict({ uses: 3 }, 2), "b");
  assert.match(verdict({ uses: 3 }, 3), /already been used by 3 machines/);
});

Deno.test("a token that is over, revoked, or for something else lets nobody in, its users included", () => {
  assert.match(verdict({}, 1, { joinedAs: "b" }, 1000), /has expired/);
  assert.match(verdict({ revoked: true }, 1, { joinedAs: "b" }), /revoked/);
  assert.match(verdict({}, 0, { type: "sclerotia" }), /of type rhizomorph, not sclerotia/);
  assert.equal(verdict({ node: "c" }), "c");
  assert.match(verdict({ node: "c" }, 0, { exact: true }), /for the node "c", not "b"/);
  assert.match(
    verdict({}, 1, { joinedAs: "c", exact: true }),
    /already used the token to join as "c"/,
  );
});

Deno.test("ids beside one that is taken are ids, one for each key", () => {
  assert.equal(idBeside("web", "0123456789abcdef"), "web-01234567");
  assert.equal(idBeside("a".repeat(63), "0123456789abcdef").length, 63);
});

Deno.test("guessing is limited by address, until the last guess is a minute old", () => {
  const guesses = new FailedAttemptLimiter();
  for (let at = 0; at < maxGuesses; at++) {
    assert.equal(guesses.waitMs("x", at), 0);
    guesses.wrong("x", at);
  }
  assert.equal(guesses.waitMs("x", maxGuesses), guessesMs - 1);
  assert.equal(guesses.waitMs("y", maxGuesses), 0, "others are not concerned");
  assert.equal(guesses.waitMs("x", guessesMs + maxGuesses), 0);
  guesses.wrong("x", guessesMs + maxGuesses);
  assert.equal(guesses.waitMs("x", guessesMs + maxGuesses), 0, "what was forgotten counts no more");
});

Deno.test("what is said while a machine joins is read as it was meant, and a wrong field is named", () => {
  const payload = (...said: Parameters<typeof encodeJoin>) =>
    encodeJoin(...said).slice(headerBytes);
  const pem = "-----BEGIN CERTIFICATE-----\n";
  const greeting = { authorities: pem, challenge: new Uint8Array(32) };
  assert.deepEqual(readGreeting(payload(greeting)), greeting);
  const request = {
    token: new Uint8Array(4),
    secret: new Uint8Array(16),
    type: "hyphae",
    id: "b",
    exact: true,
    publicKey: new Uint8Array(44),
    proof: new Uint8Array(64),
  } as const;
  assert.deepEqual(readRequest(payload(request)), request);
  const grant = {
    ...{ cluster: "c", id: "b", type: "hyphae", certificate: pem, authorities: pem } as const,
    ...{ seeds: ["10.0.0.1:7000"], seen: "10.0.0.2" },
  };
  assert.deepEqual(readAnswer(payload(grant)), grant);
  const refusal = { refused: "permission_denied", message: "no", remedy: "" };
  assert.deepEqual(readAnswer(payload(refusal)), refusal);
  const call = { address: ":7000", nonce: new Uint8Array(16) };
  assert.deepEqual(readReachRequest(payload(call)), call);
  assert.deepEqual(readReachAnswer(payload({})), {});
  assert.throws(() => readRequest(payload({ ...request, id: ".." })), /^TypeError: id: /);
  assert.throws(() => readRequest(payload({ ...request, secret: new Uint8Array(1) })), /secret: /);
  assert.throws(() => readGreeting(payload(refusal)), /authorities: missing/);
  assert.throws(() => readRequest(new Uint8Array([0xc1])));
});

Deno.test("a proof is for one conversation and one key", () => {
  const [a, b] = [new Uint8Array(32).fill(1), new Uint8Array(32).fill(2)];
  const key = new Uint8Array(44);
  assert.notDeepEqual(joinProof(a, key), joinProof(b, key));
  assert.notDeepEqual(joinProof(a, key), joinProof(a, new Uint8Array(44).fill(1)));
});

Deno.test("an enrolment request survives the wire, and is told from a request with a token", () => {
  const requests = fc.record({
    method: fc.constantFrom("kubernetes", "volume"),
    credential: fc.string({ minLength: 1, maxLength: 2000 }),
    type: fc.constantFrom("sclerotia", "rhizomorph", "hyphae"),
    id: fc.constantFrom("a", "mycnet-worker-5d9c7b-x2x4z"),
    publicKey: bytes(44),
    proof: bytes(64),
  }, { noNullPrototype: true });
  const wire = (message: Parameters<typeof encodeJoin>[0]) =>
    encodeJoin(message).subarray(headerBytes);
  fc.assert(fc.property(requests, bytes(4), bytes(16), (request, token, secret) => {
    assert.deepEqual(readEnrolRequest(wire(request)), request);
    // A release without enrolment closes the connection, and the workload asks another node.
    assert.throws(() => readRequest(wire(request)), /token: missing/);
    const { method: _, credential: __, ...common } = request;
    assert.equal(readEnrolRequest(wire({ ...common, token, secret, exact: true })), undefined);
    const credential = "x".repeat(joinLimits.credentialLength + 1);
    assert.throws(() => readEnrolRequest(wire({ ...request, credential })), {
      message: "credential: invalid value",
    });
  }));
});
