/** LZ4 blocks pass between this implementation and liblz4, the reference. */
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { loadBlockCodec } from "../../plugins/shared/encoding/block_codecs.ts";

const signature = { parameters: ["buffer", "buffer", "i32", "i32"], result: "i32" } as const;
const symbols = { LZ4_compress_default: signature, LZ4_decompress_safe: signature };

function hasLibrary(): boolean {
  try {
    Deno.dlopen("liblz4.so.1", symbols).close();
    return true;
  } catch {
    console.error("The tests against liblz4 cannot run here: apt-get install liblz4-1");
    return false;
  }
}

const ignore = !hasLibrary() && Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1";

/** Seeded bodies of few distinct bytes, so that matches start and end at every distance from the end. */
function* bodies(): Generator<Uint8Array> {
  const sizes = Array.from({ length: 1500 }, (_, at) => 1 + at);
  for (const size of [...sizes, 65_535, 65_536, 65_537, 256 * 1024]) {
    const noise = createHash("shake128", { outputLength: size }).update(`${size}`).digest();
    yield Uint8Array.from(noise, (it) => it % (1 + size % 7));
  }
  // The last literals need no, one and two extra length bytes.
  for (let tail = 0; tail < 600; tail++) {
    const noise = createHash("shake128", { outputLength: tail }).update("tail").digest();
    yield Uint8Array.of(...new Uint8Array(64), ...noise);
  }
}

Deno.test("liblz4 and mycnet read each other's blocks", { ignore }, async () => {
  const codec = await loadBlockCodec("lz4");
  const library = Deno.dlopen("liblz4.so.1", symbols);
  const { LZ4_compress_default: compress, LZ4_decompress_safe: decompress } = library.symbols;
  try {
    let compressed = 0;
    for (const body of bodies()) {
      const theirs = new Uint8Array(body.length + 2048);
      const length = compress(body, theirs, body.length, theirs.length);
      if (length < body.length) {
        assert.deepEqual(codec.decompress(theirs.subarray(0, length), body.length), body);
      }
      const ours = codec.compress(body);
      if (ours === undefined) continue;
      compressed++;
      const plain = new Uint8Array(body.length);
      assert.equal(decompress(ours, plain, ours.length, plain.length), body.length);
      assert.deepEqual(plain, body);
    }
    assert(compressed > 2000, `only ${compressed} bodies were compressed`);
  } finally {
    library.close();
  }
});
