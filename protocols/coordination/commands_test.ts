import assert from "node:assert/strict";
import {
  coordinationLimits,
  decodeCommands,
  packTransaction,
  type Transaction,
  transactionFault,
  unpackTransaction,
} from "./mod.ts";
import { encode } from "../codec/mod.ts";
import { put } from "../../tests/doubles/protocols/coordination.ts";

Deno.test("a transaction comes out of a message as it went in", () => {
  const transaction: Transaction = {
    if: [{ table: "t", key: "k", revision: 3 }, { table: "u", key: undefined, revision: 0 }],
    then: [put("t", "k", "new", true), { table: "t", key: "old", value: undefined, bound: false }],
    else: [],
  };
  assert.deepEqual(unpackTransaction(packTransaction(transaction)), transaction);
});

Deno.test("what is wrong with a transaction is said with its place", () => {
  const large = { table: "t", key: "k", value: new Uint8Array(coordinationLimits.valueBytes + 1) };
  const faults: [Transaction, RegExp][] = [
    [{ then: [put("", "k")] }, /^then\[0\]\.table: must be a string/],
    [{ then: [put("t", "k".repeat(300))] }, /^then\[0\]\.key: must be a string of 1 to 256/],
    [{ then: [large] }, /^then\[0\]\.value: 1048577 bytes; at most 1048576/],
    [{ then: [put("t", "k"), put("t", "k")] }, /^then\[1\]: "k" of "t" is written twice/],
    [{ if: [{ table: "t", revision: 3 }], then: [] }, /^if\[0\]\.revision: a whole table/],
    [
      { if: [{ table: "t", key: "k", revision: -1 }], then: [] },
      /^if\[0\]\.revision: must be a non-negative integer/,
    ],
    [{ then: [], else: Array(257).fill(put("t", "k")) }, /^else: 257 writes; at most 256/],
  ];
  for (const [transaction, said] of faults) assert.match(transactionFault(transaction)!, said);
  assert.equal(transactionFault({ then: [put("t", "ab"), put("ta", "b")] }), undefined);
});

Deno.test("what no transaction could have made is none", () => {
  const hostile: unknown[] = [
    null,
    [],
    [[], []],
    [[1], [], []],
    [[], ["t", "k", "text", false], []],
    [[], ["t", null, null, false], []],
    [["t", "k", "7"], [], []],
    [[], [{}, "k", null, 1], []],
  ];
  for (const it of hostile) assert.equal(unpackTransaction(it), undefined);
});

Deno.test("a command of a newer version stops whoever cannot read it", () => {
  assert.throws(() => decodeCommands(encode([[9, "?"]])), /kind 9, .* newer version/);
});

Deno.test("a name that followers would read otherwise than the leader is refused", () => {
  for (const name of ["\ud800", "\ufeff".repeat(100)]) {
    assert.equal(unpackTransaction([[], ["t", name, null, false], []]), undefined);
    assert.equal(unpackTransaction([[name, null, 0], [], []]), undefined);
  }
});
