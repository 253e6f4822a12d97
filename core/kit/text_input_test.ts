import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { savedForms } from "../../tests/harness/text_encodings.ts";
import { decodeText, readEnv, readTextStream, unquote } from "./text_input.ts";

Deno.test("UTF-8 and UTF-16 give the same text, also from a stream of single bytes", async () => {
  const text = '{"city": "Zürich 🍄 \ufffd"}';
  for (const [form, save] of Object.entries(savedForms)) {
    assert.equal(decodeText(save(text), "a.json"), text, form);
    const stream = ReadableStream.from(Array.from(save(text), (it) => Uint8Array.of(it)));
    assert.equal(await readTextStream(stream, "input", { maxBytes: 100 }), text, form);
  }
  assert.equal(decodeText(new Uint8Array(), "a.json"), "");
});

Deno.test("other encodings are refused with the source and the cause, and without the text", () => {
  const latin1 = Buffer.from("one\nsecret ü", "latin1");
  assert.throws(() => decodeText(latin1, "a.json"), {
    code: "config_unreadable",
    message: "a.json is not valid UTF-8 (line 2)",
  });
  assert.equal(decodeText(latin1, "a.pem", { lossy: true }), "one\nsecret \ufffd");
  assert.throws(() => decodeText(Buffer.from("{}", "utf16le"), "a"), /a has NUL bytes, as UTF-16/);
  assert.throws(() => decodeText(Uint8Array.fromHex("fffe000061000000"), "a"), /UTF-32/);
  assert.throws(() => decodeText(Uint8Array.fromHex("fffe610062"), "a"), /not valid UTF-16LE/);
});

Deno.test("a blank environment variable is unset", () => {
  const name = "MYCNET_TEXT_INPUT_TEST";
  using cleanup = new DisposableStack();
  cleanup.defer(() => Deno.env.delete(name));
  for (const [value, read] of [[""], [" "], ["\r"], ["a b\r", "a b"], ["0", "0"]]) {
    Deno.env.set(name, value);
    assert.equal(readEnv(name), read);
  }
});

Deno.test("only a matching pair of quotes is removed from a token", () => {
  for (const it of ["abc", '"abc"\r\n', " 'abc'", "“abc”"]) assert.equal(unquote(it), "abc");
  for (const it of ['"abc', `"abc'`, '"']) assert.equal(unquote(it), it);
});
