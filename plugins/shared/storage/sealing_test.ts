import assert from "node:assert/strict";
import fc from "fast-check";
import type { MycnetError } from "../../../core/kernel/errors.ts";
import { KeyOpener, KeySealer, parseKeyList, sealBytes, type StateKey } from "./sealing.ts";

const host = { randomBytes: (length: number) => crypto.getRandomValues(new Uint8Array(length)) };
const made = (...seeds: number[]) =>
  parseKeyList({
    place: "a test",
    text: seeds.map((it) => new Uint8Array(32).fill(it).toBase64()).join("\n"),
  }).keys as [StateKey, ...StateKey[]];
const bytes = (text: string) => new TextEncoder().encode(text);

Deno.test("what is sealed opens again, as what it was and as nothing else", () => {
  const sealer = new KeySealer("files", made(1), host);
  fc.assert(
    fc.property(fc.uint8Array({ maxLength: 300 }), fc.string(), fc.string(), (plain, a, b) => {
      const sealed = sealer.seal(a, plain);
      assert.equal(sealed.length, plain.length + sealBytes);
      assert.deepEqual(new KeyOpener("files", made(1)).open(a, sealed), plain);
      if (a !== b) assert.throws(() => sealer.open(b, sealed), { code: "corrupted" });
      assert.throws(() => new KeyOpener("databases", made(1)).open(a, sealed), {
        code: "corrupted",
      });
    }),
  );
});

Deno.test("no bit of what is sealed can be turned, and nothing be cut off or added", () => {
  const sealer = new KeySealer("files", made(1), host);
  const sealed = sealer.seal("key.pem", bytes("a secret"));
  const refused = (changed: Uint8Array) =>
    assert.throws(
      () => sealer.open("key.pem", changed),
      ({ code }: MycnetError) => code === "corrupted" || code === "state_key_missing",
    );
  for (let bit = 0; bit < sealed.length * 8; bit++) {
    const changed = sealed.slice();
    changed[bit >> 3]! ^= 1 << (bit & 7);
    if (changed.at(-1)! <= sealed.at(-1)!) refused(changed);
    else assert.throws(() => sealer.open("key.pem", changed), { code: "format_too_new" });
  }
  for (let length = 0; length < sealed.length; length++) {
    refused(sealed.slice(0, length));
    refused(sealed.slice(sealed.length - length));
  }
  refused(Uint8Array.of(0, ...sealed));
  refused(Uint8Array.of(...sealed, 1));
});

Deno.test("a former key opens while it is named, and a missing one is said to be missing", () => {
  const old = new KeySealer("files", made(1), host).seal("x", bytes("old"));
  const both = new KeySealer("files", made(2, 1), host);
  assert.deepEqual(both.open("x", old), bytes("old"));
  const anew = both.seal("x", bytes("new"));
  assert.deepEqual(new KeyOpener("files", made(2)).open("x", anew), bytes("new"));
  assert.throws(() => new KeyOpener("files", made(2)).open("x", old, "/srv/x"), {
    code: "state_key_missing",
    message: /^\/srv\/x is encrypted/,
  });
});

Deno.test("no derived key is used more often than its bound", () => {
  const salts = new Map<string, number>();
  const sealer = new KeySealer("files", made(1), host, 3);
  for (let count = 0; count < 10; count++) {
    const sealed = sealer.seal("x", bytes("again"));
    const salt = sealed.slice(-25, -9).toHex();
    salts.set(salt, (salts.get(salt) ?? 0) + 1);
  }
  assert.deepEqual([...salts.values()], [3, 3, 3, 1]);
});

Deno.test("a key that is too short, no base64 or not there is refused with what helps", () => {
  for (const text of ["correct horse battery staple", btoa("short"), " \n"]) {
    assert.throws(() => parseKeyList({ place: "/etc/key", text }), {
      code: "config_invalid",
      message: /^\/etc\/key/,
    });
  }
});
