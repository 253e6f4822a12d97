import assert from "node:assert/strict";
import { onAbort } from "../../../core/kit/within.ts";
import { CallAbortController } from "./call_abort.ts";

Deno.test("a call's controller tells each listener once, except disposed ones", () => {
  const controller = new CallAbortController();
  const { signal } = controller;
  const heard: unknown[] = [];
  const gone = onAbort(signal, () => heard.push("disposed"));
  gone[Symbol.dispose]();
  onAbort(signal, () => heard.push(signal.reason));
  gone[Symbol.dispose]();
  onAbort(signal, () => heard.push("second"));
  signal.addEventListener("abort", () => heard.push("event"));
  controller.abort("first");
  controller.abort("again");
  assert.deepEqual(heard.sort(), ["event", "first", "second"]);
});
