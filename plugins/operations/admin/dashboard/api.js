/** The page /docs, which renders the OpenAPI document. */
// @ts-check
/** @import { ApiContent, ApiDocument, ApiOperation, Loaded } from "./types.ts" */
import { mountPath, read } from "./state.js";
import { badge, card, code, found, h, heading, loaded, search, table } from "./ui.js";

/**
 * @param {ApiOperation & { path: string, method: string }} operation
 * @param {Record<string, unknown>} schemas
 */
function operation(
  { path, method, summary, security, parameters = [], requestBody, responses },
  schemas,
) {
  /**
   * @param {string} title
   * @param {ApiContent} content
   */
  const bodies = (title, content = {}) =>
    Object.entries(content).map((
      [type, { schema }],
    ) => [h("h3", `${title}: ${type}`), code(schemas[schema.$ref.split("/").pop() ?? ""])]);
  const [type] = Object.keys(requestBody?.content ?? {});
  const url = location.origin + mountPath + path;
  const curl = `curl -X ${method} -H "authorization: Bearer $TOKEN" ${url}` +
    (type ? ` -H "content-type: ${type}" --data-binary @body` : "");
  return h(
    "details",
    { key: method + path },
    h(
      "summary",
      badge(method === "GET" ? "info" : "degraded", method),
      h("b.mono", path),
      h("span.quiet", summary),
      badge("idle", security[0]?.token[0] ?? "public"),
    ),
    h(
      ".stack",
      h("pre", { tabIndex: 0 }, curl),
      parameters.length > 0 &&
        table(parameters, {
          Parameter: (it) => it.name,
          In: (it) => it.in,
          Description: (it) => it.description,
        }),
      bodies("Request", requestBody?.content),
      bodies("Response", responses[200]?.content),
    ),
  );
}

export function api() {
  const description = /** @type {Loaded<ApiDocument>} */ (read("GET /openapi.json", {}, 10_000));
  return [
    heading(
      "API",
      "This node's HTTP routes, and the token scope that each requires.",
      h("a", { href: "openapi.json" }, "openapi.json"),
      search("Find a route"),
    ),
    loaded(description, ({ paths, components }) => {
      const all = Object.entries(paths).flatMap(([path, methods]) =>
        Object.entries(methods).map(([method, it]) => ({
          ...it,
          path,
          method: method.toUpperCase(),
        }))
      );
      const groups = Map.groupBy(
        found(all, (it) => `${it.method} ${it.path} ${it.summary}`),
        (it) => it.tags[0],
      );
      return [...groups].map(([tag, some]) =>
        card(tag, some.map((it) => operation(it, components.schemas)))
      );
    }),
  ];
}
