import assert from "node:assert/strict";
import { FakeHost } from "../../tests/doubles/kernel.ts";
import { retry } from "./retry.ts";

const backoff = { initial: 100, cap: 300 };

/** A host whose sleeps end at once, and are recorded. */
function recordingHost() {
  const sleeps: number[] = [];
  const sleep = (ms: number) => Promise.resolve(void sleeps.push(ms));
  return { sleeps, sleep, random: () => 0.5 };
}

Deno.test("retry returns the first success, after waits that grow to the cap", async () => {
  const host = recordingHost();
  let attempts = 0;
  const result = await retry({ host, backoff, shouldRetry: () => true }, () => {
    attempts++;
    return attempts < 5 ? Promise.reject(new Error("busy")) : Promise.resolve("done");
  });
  assert.equal(result, "done");
  assert.deepEqual(host.sleeps, [50, 100, 150, 150]);
});

Deno.test("retry throws the error that is not to be retried, without another wait", async () => {
  const host = recordingHost();
  const errors = [new Error("first"), new Error("second"), new Error("third")];
  const seen: string[] = [];
  const shouldRetry = (error: unknown, attempts: number) => {
    seen.push(`${attempts} ${error}`);
    return attempts < 2;
  };
  const result = retry({ host, backoff, shouldRetry }, () => Promise.reject(errors.shift()));
  await assert.rejects(result, /second/);
  assert.deepEqual(seen, ["1 Error: first", "2 Error: second"]);
  assert.deepEqual(host.sleeps, [50]);
});

Deno.test("an abort ends the wait of retry with its reason, and no attempt follows", async () => {
  const stop = new AbortController();
  let attempts = 0;
  const shouldRetry = () => {
    queueMicrotask(() => stop.abort(new Error("stopped")));
    return true;
  };
  const result = retry({ host: new FakeHost(), backoff, signal: stop.signal, shouldRetry }, () => {
    attempts++;
    return Promise.reject(new Error("busy"));
  });
  await assert.rejects(result, /stopped/);
  assert.equal(attempts, 1);
});
