import assert from "node:assert/strict";
import fc from "fast-check";
import { noFields } from "../frame/prefix.ts";
import { bytes, control, node, Pair, toyDigest } from "../../tests/doubles/protocols/link.ts";
import type { LinkOptions, LinkSigner } from "./types.ts";

const type = 0x03ff;
const profiles = { "sclerotia-sclerotia": { encryption: "high" } } as const;

/** Signs by hashing its certificate, `id/serial`, with the input. */
class ToySigner implements LinkSigner {
  chain: readonly Uint8Array[];
  constructor(id: string) {
    this.chain = [bytes(`${id}/1`)];
  }
  sign(input: Uint8Array) {
    return { signature: toySignature(this.chain, input), chain: this.chain };
  }
  verify: LinkSigner["verify"] = (input, { signature, chain }, peer) =>
    chain[0]![0] === peer.id.charCodeAt(0) && `${signature}` === `${toySignature(chain, input)}`
      ? undefined
      : "wrong signature";
}

function toySignature(chain: readonly Uint8Array[], input: Uint8Array): Uint8Array {
  const hash = toyDigest(Uint8Array.from([...chain[0]!, ...input]));
  return Uint8Array.from([...hash, ...hash]);
}

function signedPair(dialer: Partial<LinkOptions> = {}, acceptor: Partial<LinkOptions> = {}): Pair {
  return Pair.up(
    { profiles, signer: new ToySigner("a"), ...dialer },
    { signer: new ToySigner("b"), ...acceptor },
  );
}

function batchOf(pair: Pair, ...texts: string[]): Uint8Array {
  for (const text of texts) pair.dialer.streams.send(type, noFields, bytes(text));
  return pair.dialer.takeOutput()!;
}

const rejected = [["closed", "protocol", "bad_signature", "us"]];

Deno.test("signed messages arrive in order, however the stream is cut or paused", () => {
  const sizes = fc.array(fc.nat(3000), { minLength: 1, maxLength: 20 });
  const pauses = fc.array(fc.boolean(), { minLength: 1 });
  fc.assert(
    fc.property(sizes, fc.integer({ min: 1, max: 9000 }), pauses, (all, cut, pause) => {
      let asked = 0;
      const pair = new Pair(
        { profiles, signer: new ToySigner("a"), limits: { sliceBytes: 2048 } },
        { signer: new ToySigner("b"), enough: () => pause[asked++ % pause.length]! },
      );
      // The dialer is up before it has written anything, so its accept and first batch are adjacent.
      const hello = pair.dialer.takeOutput()!;
      pair.acceptor.handleBytes(hello, 0);
      pair.carry(pair.acceptor, pair.dialer);
      for (const size of all) pair.dialer.streams.send(type, noFields, new Uint8Array(65 + size));
      const stream: number[] = [];
      for (let out; (out = pair.dialer.takeOutput()) !== undefined;) stream.push(...out);
      for (let at = 0; at < stream.length; at += cut) {
        let rest = Uint8Array.from(stream.slice(at, at + cut));
        while (rest.length > 0) rest = rest.slice(pair.acceptor.handleBytes(rest, 0));
      }
      assert.equal(pair.acceptor.profile!.inForce.encryption, "high");
      assert.deepEqual(
        pair.acceptorEvents.take().slice(1),
        all.map((size) => ["message", type, 65 + size]),
      );
    }),
    { seed: 1, numRuns: 150 },
  );
});

Deno.test("no part of a modified batch is delivered", () => {
  const { length } = batchOf(signedPair(), "one", "two");
  for (let at = 12; at < length; at++) {
    const pair = signedPair();
    const batch = batchOf(pair, "one", "two");
    batch[at]! ^= 1;
    pair.acceptor.handleBytes(batch, 0);
    assert.deepEqual(pair.acceptorEvents.take(), rejected, `byte ${at}`);
    pair.carry(pair.acceptor, pair.dialer);
    assert.deepEqual(pair.dialerEvents.take()[0]!.slice(0, 2), ["goodbye", "bad_signature"]);
  }
});

Deno.test("a batch is bound to its sequence number and its link, and cannot be left unsigned", () => {
  const cases: Record<string, (pair: Pair) => Uint8Array> = {
    replayed(pair) {
      const batch = batchOf(pair, "one");
      pair.acceptor.handleBytes(batch, 0);
      return batch;
    },
    skipped(pair) {
      pair.acceptor.handleBytes(batchOf(pair, "one"), 0);
      batchOf(pair, "two");
      return batchOf(pair, "three");
    },
    "from another link": () => batchOf(signedPair({ nonce: new Uint8Array(16) }), "one"),
    unsigned: () => control("link.ping", new Uint8Array(4)),
    empty: () => control("link.signed", new Uint8Array(0)),
  };
  for (const [name, make] of Object.entries(cases)) {
    const pair = signedPair();
    const input = make(pair);
    pair.acceptorEvents.take();
    pair.acceptor.handleBytes(input, 0);
    assert.deepEqual(pair.acceptorEvents.take(), rejected, name);
  }
});

Deno.test("a batch is bound to its direction, even if one key were valid for both ends", () => {
  const pair = signedPair({ self: node("b2"), signer: new ToySigner("b") });
  pair.dialer.handleBytes(batchOf(pair, "one"), 0);
  assert.deepEqual(pair.dialerEvents.take(), rejected);
});

Deno.test("a certificate is sent once, and again after a renewal", () => {
  const signer = new ToySigner("a");
  const pair = signedPair({ signer });
  const send = () => {
    const batch = batchOf(pair, "x");
    pair.acceptor.handleBytes(batch, 0);
    return batch.length;
  };
  const [first, second] = [send(), send()];
  signer.chain = [bytes("a/2")];
  assert.deepEqual([second, send(), send()], [first! - 5, first, first! - 5]);
  assert.deepEqual(pair.acceptorEvents.take(), new Array(4).fill(["message", type, "x"]));
});

Deno.test("a peer that cannot sign is refused by name, and nothing is signed unless required", () => {
  const pair = new Pair({ profiles, signer: new ToySigner("a") });
  pair.flush();
  assert.equal(pair.dialerEvents.closedBecause!.code, "profile");
  assert.match(pair.dialerEvents.closedBecause!.message, /b cannot sign messages: upgrade it/);
  const plain = signedPair({ profiles: {} });
  assert.equal(plain.dialer.profile!.inForce.encryption, "standard");
  assert.equal(batchOf(plain, "x").length, batchOf(Pair.up(), "x").length);
  assert.throws(() => signedPair({ encryption: "none" }, { encryption: "none" }), /profile/);
});
