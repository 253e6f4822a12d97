// A check that something does not happen also passes if it could never happen. So each such promise
// is run with adapters that break it, and must then fail for every kind.
import assert from "node:assert/strict";
import { simulate } from "../../../simulation.ts";
import type { Adapter, Kind } from "./kinds/adapter.ts";
import { kinds } from "./kinds/all.ts";
import { cancel, expiry, input, key } from "./rows/admission.ts";
import { newField } from "./rows/deploys.ts";
import { hangs, keepsRunning, throws } from "./rows/handlers.ts";
import { checkedKinds, type WorkPromise } from "./rows/promise.ts";

type Fault = (adapter: Adapter) => Partial<Adapter>;

const copiesLate: Fault = ({ submit }) => ({
  submit: (...call) => Promise.resolve().then(() => submit(...call)),
});

const ignoresOptions: Fault = ({ submit }) => ({
  submit: (node, input) => submit(node, input, { timeout: "2m" }),
});

const cannotCancel: Fault = ({ submit, submitAndCancel }) => ({
  submit: (node, input) => submit(node, input, { timeout: "2m" }),
  submitAndCancel: submitAndCancel && ((node, input) => submit(node, input, {})),
});

const hidesOutcome: Fault = ({ serve }) => ({
  serve: (node, run) => serve(node, (input) => Promise.resolve(void run(input).catch(() => {}))),
});

const dropsField: Fault = ({ serve }) => ({
  serve: (node, run) => serve(node, ({ id, details }) => run({ id, details })),
});

const faults = new Map<WorkPromise, Fault>([
  [input, copiesLate],
  [cancel, cannotCancel],
  [expiry, ignoresOptions],
  [key, ignoresOptions],
  [throws, hidesOutcome],
  [hangs, hidesOutcome],
  [newField, dropsField],
]);

function withFault(kind: Kind, fault: Fault): Kind {
  return {
    ...kind,
    define(name, version) {
      const adapter = kind.define(name, version);
      return { ...adapter, ...fault(adapter) };
    },
  };
}

for (const [promise, fault] of faults) {
  Deno.test(`the check of "${promise.title}" can fail for each kind`, async () => {
    // Work that counts as running has no outcome to hide.
    const unreported = promise.exceptions.includes(keepsRunning) ? keepsRunning.kinds : [];
    const broken = checkedKinds(promise, kinds).filter((it) => !unreported.includes(it.name))
      .map((it) => withFault(it, fault));
    const options = { seed: 1, runs: 1, stopNodes: false };
    await assert.rejects(simulate(options, (sim) => promise.check(sim, broken)), ({ message }) => {
      const unnoticed = broken.filter(({ name }) => !message.includes(`\n${name}: `));
      assert.deepEqual(unnoticed.map((it) => it.name), [], message);
      return true;
    });
  });
}
