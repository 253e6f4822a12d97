import assert from "node:assert/strict";
import fc from "fast-check";
import { decode, encode } from "./mod.ts";
import { PlainDecoder } from "./plain_decoder.ts";
import { PlainEncoder } from "./plain_encoder.ts";
import { type Compile, compileReader, compileWriter, ShapeSlot } from "./shapes.ts";

const limits = {
  maxDepth: 64,
  nest: <T>(work: () => T) => work(),
  maxBytes: 1 << 24,
  keptBytes: 1024,
};
const forbidden = (): undefined => undefined;
const generic = {
  encoder: new PlainEncoder(encode, limits, forbidden),
  decoder: new PlainDecoder(decode, limits, forbidden),
};
/** More than a new slot needs to compile a shape. */
const often = 120;

/** Returns a new encoder and decoder, with the shapes that each has compiled. */
function newCodec() {
  const written: string[] = [];
  const read: string[] = [];
  const noting = <Code>(shapes: string[], compile: Compile<Code>): Compile<Code> => (keys) => {
    shapes.push(keys.join());
    return compile(keys);
  };
  const encoder = new PlainEncoder(encode, limits, noting(written, compileWriter));
  const decoder = new PlainDecoder(decode, limits, noting(read, compileReader));
  const repeat = (value: unknown): unknown =>
    decoder.decode(encoder.encode(Array(often).fill(value)));
  return { encoder, decoder, written, read, repeat };
}

function outcomeOf(decoder: PlainDecoder, bytes: Uint8Array): unknown {
  try {
    const value = decoder.decode(bytes);
    return [value, Object.keys(Object(value))];
  } catch {
    return "refused";
  }
}

const keys = fc.oneof(
  fc.stringMatching(/^[a-z_$][\w$]{0,30}$/),
  fc.constantFrom("id", "constructor", "toString", "class", "at", "v0", "keys", "Shape", "this"),
).filter((it) => it !== "__proto__");
const values = fc.anything({ key: keys, maxDepth: 1, maxKeys: 3, withMap: true, withDate: false });
const entries = fc.uniqueArray(fc.tuple(keys, values), {
  minLength: 1,
  maxLength: 20,
  selector: ([key]) => key,
});

Deno.test("compiled code writes and reads what generic code does, also for other or damaged maps", () => {
  const changes = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { minLength: 10, maxLength: 10 });
  fc.assert(
    fc.property(entries, fc.nat(), fc.string(), changes, (fields, position, otherKey, changes) => {
      const { encoder, decoder, written, read, repeat } = newCodec();
      const map = Object.fromEntries(fields);
      repeat(map);
      assert.ok(written.length > 0 && read.length > 0);

      const at = position % fields.length;
      const renamed = Object.fromEntries(fields.with(at, [`${otherKey}!`, fields[at]![1]]));
      const reversed = Object.fromEntries(fields.toReversed());
      for (const value of [map, renamed, reversed, new Set([map])]) {
        const bytes = generic.encoder.encode(value).slice();
        assert.deepEqual(encoder.encode(value).slice(), bytes);
        const inputs = changes.flatMap(([offset, byte]) => [
          bytes.with(offset % bytes.length, byte),
          bytes.subarray(0, offset % bytes.length),
        ]);
        for (const input of [bytes, ...inputs]) {
          assert.deepEqual(outcomeOf(decoder, input), outcomeOf(generic.decoder, input));
        }
      }
    }),
    { numRuns: 100 },
  );
});

Deno.test("keys that are not short identifiers are never compiled", () => {
  const { written, read, repeat } = newCodec();
  for (const key of ["a;throw 1//", "a\n", "a b", "1", "", "é", "k".repeat(32)]) {
    const map = { first: 1, [key]: 2 };
    assert.deepEqual(repeat(map), Array(often).fill(map));
  }
  const withProto = JSON.parse('{"a":1,"__proto__":2}');
  for (let i = 0; i < often; i++) assert.throws(() => repeat(withProto), /__proto__/);
  assert.deepEqual([written, read], [[], []]);
});

Deno.test("keys that always differ compile nothing, and do not keep a shape from its slot", () => {
  const compiled: string[] = [];
  const slot = new ShapeSlot((keys) => compiled.push(keys.join()));
  for (let i = 0; i < 10_000; i++) slot.countMiss({ [`user${i}`]: 1 });
  assert.deepEqual(compiled, []);
  for (let i = 0; i < 2000; i++) slot.countMiss(i % 3 === 0 ? { id: 1 } : { [`other${i}`]: 1 });
  assert.deepEqual(slot.keys, ["id"]);
});

Deno.test("ever new shapes that recur are compiled ever more rarely, and a hot shape returns", () => {
  let compilations = 0;
  const slot = new ShapeSlot(() => ++compilations);
  for (let shape = 0; shape < 200; shape++) {
    const map = { [`field${shape}`]: 1 };
    for (let i = 0; i < 1000; i++) slot.countMiss(map);
  }
  assert.equal(compilations, 4);
  for (let i = 0; i < 2000; i++) slot.countMiss({ id: 1 });
  assert.deepEqual(slot.keys, ["id"]);
});

Deno.test("where code generation is forbidden, nothing is compiled", () => {
  const { Function } = globalThis;
  const forbidding = new Proxy(Function, {
    construct() {
      throw new EvalError("Code generation from strings disallowed for this context");
    },
  });
  globalThis.Function = forbidding;
  try {
    assert.deepEqual(newCodec().repeat({ id: 1 }), Array(often).fill({ id: 1 }));
    assert.equal(compileReader(["id"]), undefined);
  } finally {
    globalThis.Function = Function;
  }
});
