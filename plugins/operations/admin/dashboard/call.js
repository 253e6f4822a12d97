/** A call from a form: its request, and its answer as it arrives. */
// @ts-check
/** @import { FormCall, MethodDescription } from "./types.ts" */
import { idempotencyOf } from "./intent.js";
import { isTransient, messageOf, update, urlOf } from "./state.js";

/** Of a longer answer, this many characters of its start and of its end are shown. */
const keptLength = 10_000;

/** @param {MethodDescription} method */
export const uploads = ({ kind }) => kind === "upload" || kind === "duplex";

/** The start and the end of a text that grows. */
class Excerpt {
  #start = "";
  #end = "";
  #length = 0;

  /** @param {string} text */
  add(text) {
    const room = keptLength - this.#start.length;
    this.#start += text.slice(0, room);
    this.#end = (this.#end + text.slice(room)).slice(-keptLength);
    this.#length += text.length;
    return this;
  }

  get text() {
    const omitted = this.#length - this.#start.length - this.#end.length;
    if (omitted === 0) return this.#start + this.#end;
    const mark = `${omitted.toLocaleString("en")} characters are left out. mycnet call shows all.`;
    return `${this.#start}\n\n… ${mark} …\n\n${this.#end}`;
  }
}

/** Yields the name and the data of each server-sent event. @param {Response} response */
async function* eventsOf(response) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  while (reader !== undefined) {
    const { done, value } = await reader.read();
    if (done) return;
    const events = (rest + value).split("\n\n");
    rest = events.pop() ?? "";
    for (const event of events) {
      yield { name: /^event: (.*)/m.exec(event)?.[1], data: /^data: ([^\n]*)/m.exec(event)?.[1] };
    }
  }
}

/** @param {string} json */
const indented = (json) => json && JSON.stringify(JSON.parse(json), null, 2);

/**
 * The status of a stream says only that it has started. Its last event has the outcome.
 * @param {Response} response
 * @param {FormCall} shown
 */
async function showStream(response, shown) {
  const excerpt = new Excerpt();
  shown.status = "streaming";
  update();
  for await (const { name, data = "" } of eventsOf(response)) {
    if (name === "end") return void Object.assign(shown, { tone: "healthy", status: "ended" });
    if (name === "error") {
      const text = excerpt.add(indented(data)).text;
      const status = `failed: ${JSON.parse(data).code}`;
      return void Object.assign(shown, { tone: "unhealthy", status, text });
    }
    if (name === "item") shown.text = excerpt.add(`${data}\n`).text;
    update();
  }
  throw new Error("The connection was closed before the stream had ended.");
}

/**
 * Posts with an idempotency key, so that a call whose answer was lost can be sent again.
 * @param {string} url
 * @param {RequestInit & { headers: Record<string, string> }} init
 */
async function postOnce(url, init) {
  const { headers, settle } = idempotencyOf(url, init.body);
  const response = await fetch(url, { ...init, headers: { ...init.headers, ...headers } });
  const text = await response.clone().text(); // The answer may still break off.
  const problem = response.ok ? {} : JSON.parse(text);
  const cannotKeepKeys = problem.code === "plugin_missing" && problem.mayHaveRun === false;
  // The key holds a declared error, whatever its status.
  if (cannotKeepKeys || problem.code === "application" || !isTransient(response.status)) settle();
  return cannotKeepKeys ? await fetch(url, init) : response;
}

/**
 * Calls a method, and shows the answer in `state.call`.
 * @param {string} service
 * @param {MethodDescription} method
 * @param {FormData} data The form, with a session's `key` and an upload's `items`.
 * @param {() => string | undefined} readInput Returns JSON text.
 */
export async function call(service, method, data, readInput) {
  const stop = new AbortController();
  /** @type {FormCall} */
  const shown = { tone: "info", status: "calling", text: "", stop: () => stop.abort() };
  update({ call: shown });
  const streams = method.kind === "stream" || method.kind === "duplex";
  try {
    const input = readInput();
    const url = urlOf("POST /services/:service/:method", {
      params: { service, method: method.name },
      query: { key: data.get("key")?.toString() },
    });
    const post = method.kind === "unary" && !method.idempotent ? postOnce : fetch;
    const response = await post(url, {
      method: "POST",
      signal: stop.signal,
      headers: {
        "content-type": uploads(method) ? "application/x-ndjson" : "application/json",
        accept: streams ? "text/event-stream" : "application/json",
      },
      body: uploads(method) ? `${input ?? null}\n${data.get("items")}` : input,
    });
    if (streams && response.ok) await showStream(response, shown);
    else {
      shown.text = new Excerpt().add(indented(await response.text())).text;
      shown.tone = response.ok ? "healthy" : "unhealthy";
      shown.status = `${response.status} ${response.statusText}`;
    }
  } catch (error) {
    const failure = { tone: "unhealthy", status: "failed", text: shown.text + messageOf(error) };
    Object.assign(shown, stop.signal.aborted ? { status: "stopped" } : failure);
  }
  shown.stop = undefined;
  update();
}
