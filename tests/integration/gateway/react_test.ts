// The hook with real React, under StrictMode.
// Own process: React DOM needs a global `window`.
import { client } from "@mycnet/client";
import { useLive } from "@mycnet/client/react";
import assert from "node:assert/strict";
import { createElement, StrictMode, useEffect } from "react";
import { createRoot } from "react-dom/client";
import { problem } from "../../../plugins/shared/http/problem.ts";
import { waitFor } from "../../harness/wait.ts";

// A component that renders nothing needs next to no DOM.
globalThis.window = { HTMLIFrameElement: class {} };
const ownerDocument = { addEventListener() {} };

/** Mounts a component that calls `use`, with a client whose streams the test writes. */
function mount(use, firstOwner: string | undefined) {
  const streams = [];
  const { watch } = client("", {
    fetch(_url, { signal }) {
      const body = new ReadableStream({
        start(controller) {
          const send = (name, value) => {
            const frame = `event: ${name}\ndata: ${JSON.stringify(value)}\n\n`;
            controller.enqueue(new TextEncoder().encode(frame));
          };
          signal.addEventListener("abort", () => controller.error(signal.reason));
          send("resumable", true);
          streams.push({ send, signal });
        },
      });
      const headers = { "content-type": "text/event-stream" };
      return Promise.resolve(new Response(body, { headers }));
    },
  });
  const renders = [];
  const latest = {};
  let effects = 0;
  function Page({ owner }) {
    const { status, data, error, retry } = use(watch, owner);
    latest.retry = retry;
    useEffect(() => void effects++, []);
    renders.push([owner, status, data, error?.code].filter(Boolean).join(" "));
    return null;
  }
  const root = createRoot({ nodeType: 1, tagName: "DIV", ownerDocument, addEventListener() {} });
  const render = (owner) =>
    root.render(createElement(StrictMode, null, createElement(Page, { owner })));
  render(firstOwner);
  return {
    streams,
    renders,
    render,
    retry: () => latest.retry(),
    shows: (text: string) => waitFor(text, () => renders, (all) => all.includes(text)),
    opens: (count: number) => waitFor("a stream", () => streams.length, (it) => it === count),
    async [Symbol.asyncDispose]() {
      root.unmount();
      await new Promise((resolve) => setImmediate(resolve)); // React's scheduler.
      assert.equal(effects, 2, "StrictMode runs each effect twice");
      assert.ok(streams.every((it) => it.signal.aborted));
    },
  };
}

const useList = (watch, owner) =>
  useLive(owner ? (options) => watch(owner, options) : null, [owner]);

Deno.test("a list opens one stream, stays while it reconnects, and goes with the permission", async () => {
  await using page = mount(useList, "ada");
  await page.shows("ada live");
  assert.equal(page.renders[0], "ada connecting");
  assert.equal(page.streams.length, 1);
  page.streams[0].send("item", "one");
  page.streams[0].send("error", problem("unavailable", ""));
  await page.shows("ada reconnecting one unavailable");
  await page.opens(2);
  page.streams[1].send("item", "two");
  await page.shows("ada live two");
  page.streams[1].send("error", problem("permission_denied", ""));
  await page.shows("ada failed permission_denied");
});

Deno.test("new dependencies end the old stream, and no render shows its data", async () => {
  await using page = mount(useList, undefined);
  await page.shows("idle");
  page.render("ada");
  await page.opens(1);
  page.streams[0].send("item", "private");
  await page.shows("ada live private");
  page.render("bob");
  await page.shows("bob live");
  assert.ok(page.streams[0].signal.aborted);
  const ofBob = new Set(page.renders.filter((it) => it.startsWith("bob")));
  assert.deepEqual([...ofBob], ["bob connecting", "bob live"]);
});

Deno.test("a reducer gets each item once, however renders are batched", async () => {
  const reducer = { initial: ">", reduce: (text, item) => text + item };
  await using page = mount((watch) => useLive((it) => watch(1, it), [], reducer), "ada");
  await page.opens(1);
  for (const item of "abc") page.streams[0].send("item", item);
  page.streams[0].send("end", null);
  await page.shows("ada ended >abc");
});

Deno.test("a gap keeps the data, and a retry starts the reducer again", async () => {
  const reducer = { initial: ">", reduce: (text, item) => text + item };
  await using page = mount((watch) => useLive((it) => watch(1, it), [], reducer), "ada");
  await page.opens(1);
  page.streams[0].send("item", "a");
  page.streams[0].send("error", { ...problem("not_found", ""), reason: "events_missed" });
  await page.shows("ada failed >a not_found");
  page.retry();
  await page.opens(2);
  await page.shows("ada live >a");
  page.streams[1].send("item", "b");
  await page.shows("ada live >b");
});

Deno.test("unmounting ends a stream that was opened without the options", async () => {
  await using page = mount((watch) => useLive(() => watch(), []), "ada");
  await page.opens(1);
});
