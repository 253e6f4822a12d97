/** Services: calls, errors and latency by method and by node, and a form that calls one. */
// @ts-check
/** @import { Child, FormSchema, MethodDescription, MethodView, ServiceListing } from "./types.ts" */
import { requestProps } from "./browse.js";
import { call, uploads } from "./call.js";
import { chart, loadHistory, spark, units } from "./chart.js";
import { isInternal } from "./series.js";
import { clusterNow, JsonText, state, view } from "./state.js";
import {
  badge,
  card,
  chosen,
  code,
  count,
  empty,
  found,
  h,
  heading,
  loaded,
  ms,
  nodeLink,
  nodeLinks,
  plural,
  search,
  selectedCard,
  sum,
  switches,
  table,
} from "./ui.js";

/** @typedef {MethodView & { id: string }} Figures Of a method on the node `id`. */

/**
 * Columns that sum the statistics in a row's `all`. Percentiles cannot be summed, so the highest is
 * shown.
 * @type {Record<string, (row: { all: readonly Figures[] }) => Child>}
 */
export const figureColumns = {
  "#Calls/s": ({ all }) => count(sum(all, (it) => it.callRate)),
  "#Errors/s": ({ all }) => {
    const rate = sum(all, (it) => it.errorRate);
    return rate > 0 ? badge("unhealthy", count(rate)) : "0";
  },
  "#p50": ({ all }) => ms(worst(all, "p50Ms")),
  "#p99": ({ all }) => ms(worst(all, "p99Ms")),
  "#Calls": ({ all }) => count(sum(all, (it) => it.calls)),
  "#Errors": ({ all }) => {
    const errors = count(sum(all, (it) => it.errors));
    return isFailing(all) ? badge("unhealthy", errors) : errors;
  },
};

/** The rate of a seldom called method is 0 most of the time. @param {readonly Figures[]} all */
export function isFailing(all) {
  return all.some((it) =>
    it.hasFailedLately || it.errorRate > 0 || (it.calls > 0 && it.errors === it.calls)
  );
}

/** @type {(all: readonly MethodView[], key: "p50Ms" | "p99Ms") => number | undefined} */
const worst = (all, key) => all.flatMap((it) => it[key] ?? []).sort((a, b) => b - a)[0];

/** @param {string} service */
function figuresOf(service) {
  return clusterNow().nodes.flatMap(({ id, own }) =>
    own?.methods.filter((it) => it.service === service).map((it) => ({ ...it, id })) ?? []
  );
}

/** @param {ServiceListing["service"]} service */
function methods({ name, methods }) {
  const figures = Map.groupBy(figuresOf(name), (it) => it.method);
  return table(methods.map((it) => ({ ...it, all: figures.get(it.name) ?? [] })), {
    Method: (it) => h("a", { href: `#/services/${name}?method=${it.name}` }, it.name),
    Kind: (it) => `${it.kind}${it.idempotent ? ", idempotent" : ""}`,
    "Last 15 min": (it) => spark(`method ${name}/${it.name}`),
    ...figureColumns,
  });
}

/** A number field also accepts `007` and `.5`, which JSON does not. @param {string} text */
const numberAsJson = (text) =>
  text.replace(/^(-?)0*(?=\d)/, "$1").replace(/^(-?)\./, (_, sign) => `${sign}0.`);

/**
 * Returns `[controls, read]` for a schema. `read` builds JSON text from the form's data, or returns
 * undefined for a field that is left out.
 * @param {FormSchema} schema
 * @param {string} name
 * @param {boolean | undefined} isListed True if the schema around it lists it as required.
 * @returns {[Child, (data: FormData) => string | undefined]}
 */
function fieldOf(schema, name, isListed) {
  const required = isListed && schema.default === undefined;
  if (schema.type === "object" && schema.properties && required) {
    const inner = Object.entries(schema.properties).map(([key, it]) => {
      const [controls, read] = fieldOf(it, `${name}.${key}`, schema.required?.includes(key));
      return { key, controls, read };
    });
    return [inner.map((it) => it.controls), (data) => {
      const members = inner.flatMap(({ key, read }) => {
        const json = read(data);
        return json === undefined ? [] : `${JSON.stringify(key)}:${json}`;
      });
      return `{${members}}`;
    }];
  }
  const options = schema.type === "boolean" ? [true, false] : schema.enum;
  const isText = schema.type === "string" && !options;
  const isNumber = schema.type === "integer" || schema.type === "number";
  const label = name.replace("input.", "");
  const common = { name, placeholder: JSON.stringify(schema.default) };
  let kind = schema.type, control;
  if (options) {
    control = h(
      "select",
      { name },
      !required && h("option"),
      options.map((it) => h("option", { key: it, value: JSON.stringify(it) }, `${it}`)),
    );
  } else if (isNumber) {
    control = h("input", {
      ...common,
      required,
      type: "number",
      step: kind === "number" ? "any" : 1,
      min: schema.minimum,
      max: schema.maximum,
    });
  } else if (isText) control = h("input", common);
  else [kind, control] = ["JSON", h("textarea", common)];
  const hint = [kind, !required && "optional", schema.description].filter(Boolean).join(" · ");
  return [
    h("label", { key: name }, h("span", label, " ", h("small.quiet", hint)), control),
    (data) => {
      const text = `${data.get(name)}`;
      if (text === "") return isText && required ? '""' : undefined;
      if (isText) return JSON.stringify(text);
      return new JsonText(isNumber ? numberAsJson(text) : text, label).text;
    },
  ];
}

/**
 * @param {ServiceListing["service"]} service
 * @param {MethodDescription} method
 */
function form({ name, session }, method) {
  if (state.session?.scope !== "operate") return empty("Calling a method needs the scope operate.");
  const [controls, read] = fieldOf(method.input ?? {}, "input", true);
  /** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
  const onSubmit = (event) => {
    event.preventDefault();
    const data = new FormData(event.currentTarget);
    if (state.call?.stop === undefined) call(name, method, data, () => read(data));
  };
  const { tone = "info", status, text, stop } = state.call ?? {};
  return h(
    "form",
    { onSubmit },
    session && h("label", "Session key", h("input", { name: "key", required: true })),
    controls,
    uploads(method) &&
      h("label", "Items (one JSON value per line)", h("textarea", { name: "items" })),
    h(
      ".tools",
      h("button.primary", requestProps(stop !== undefined), "Call"),
      stop && h("button", { type: "button", onClick: stop }, "Stop"),
      h("span", { role: "status" }, status && badge(tone, status)),
    ),
    text && h("pre.answer", { tabIndex: 0 }, text),
    h("details", h("summary", "Schemas"), code(method)),
  );
}

/** @param {ServiceListing} listing */
function one({ service, nodes, older }) {
  const wanted = chosen("method");
  const method = service.methods.find(({ name }) => wanted === "" || name === wanted);
  const top = [
    heading(service.name, `Version ${service.version}, on ${plural(nodes.length, "node")}`),
    card("Methods", methods(service)),
  ];
  if (method === undefined) {
    return [top, h("p.note.degraded", `${service.name} has no method ${wanted}.`)];
  }
  const figures = Map.groupBy(
    figuresOf(service.name).filter((it) => it.method === method.name),
    (it) => it.id,
  );
  return [
    top,
    chart(`Calls of ${method.name}`, `method ${service.name}/${method.name}`, units.rate),
    h(
      ".split",
      card(
        `${method.name} by node`,
        table(nodes.map((id) => ({ id, all: figures.get(id) ?? [] })), {
          Node: ({ id }) =>
            h("span.list", nodeLink(id), older.includes(id) && badge("degraded", "older version")),
          ...figureColumns,
        }),
      ),
      wanted === ""
        ? card(`Call ${method.name}`, form(service, method))
        : selectedCard(service.name, `Call ${method.name}`, form(service, method)),
    ),
  ];
}

/** @param {string | undefined} name */
export function services(name) {
  const historyNote = loadHistory();
  return loaded(view("services"), ({ services }) => {
    const named = services.find(({ service }) => service.name === name);
    if (name) {
      return named
        ? [one(named), historyNote]
        : heading(name, "No node currently serves this service.");
    }
    /** @param {ServiceListing} listing */
    const textOf = ({ service }) =>
      service.methods.map((it) => `${service.name}/${it.name}`).join(" ");
    const shown = found(services, textOf).filter((it) =>
      isInternal(it.service.name) === (chosen("whose") !== "")
    );
    return [
      heading(
        "Services",
        "Measured on the serving nodes. Latency is the slowest node's, over the last minute.",
        switches("whose", { "": "application", runtime: "runtime" }),
        search("Find a service or method"),
      ),
      shown.length === 0 &&
      h(
        ".card",
        empty(chosen("q") ? "No matching services." : "No services. Create one with node.serve()."),
      ),
      shown.map(({ service, nodes }) =>
        card(
          service.name,
          methods(service),
          nodeLinks(nodes),
          badge("idle", `version ${service.version}`),
        )
      ),
    ];
  });
}
