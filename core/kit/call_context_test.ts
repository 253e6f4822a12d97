// Own process: it needs one that has made no call yet.
import assert from "node:assert/strict";
import {
  currentCall,
  makingCalls,
  type ParentCall,
  serveWithin,
  withoutCallContext,
} from "./call_context.ts";

function call(): ParentCall & { finished: boolean } {
  return {
    finished: false,
    metadata: {},
    priority: "normal",
    depth: 0,
    retriesLeft: 0,
    deadline: () => Infinity,
    adopt: () => {},
    release: () => {},
  };
}

// One test, since a process that makes calls does so for good.
Deno.test("a handler's call is found while it runs: on the stack always, later where it may be looked for", async () => {
  const served = call();
  const found: unknown[] = [];
  let later: Promise<unknown> | undefined;
  const handler = () => {
    found.push(currentCall(), withoutCallContext(currentCall), currentCall());
    later = Promise.resolve().then(currentCall);
  };

  serveWithin(served, handler, false);
  assert.deepEqual(found, [served, undefined, served]);
  assert.equal(currentCall(), undefined);
  assert.equal(await later, undefined);

  serveWithin(served, handler, true);
  assert.equal(currentCall(), undefined);
  assert.equal(await later, served);

  assert.throws(() =>
    serveWithin(served, () => {
      throw new Error("handler");
    }, false), /handler/);
  assert.equal(currentCall(), undefined);

  makingCalls();
  serveWithin(served, handler, false);
  assert.equal(await later, served);
  served.finished = true;
  serveWithin(served, handler, false);
  assert.equal(await later, undefined);
});
