/** The admin routes that download and upload saved regions. */
import { z } from "zod";
import { typedRoute } from "../../shared/http/router.ts";
import type { RegionFiles, Save } from "./region_files.ts";

const named = z.strictObject({ name: z.string().min(1).max(200) });

/** Creates the routes. Their group must allow bodies of any length. */
export function fileRoutes(files: RegionFiles) {
  return [
    typedRoute("GET", "/api/v1/memory/save", {
      summary: "Downloads a region as of one commit.",
      scope: "operate",
      query: named,
      handler: async ({ query, visitor }) =>
        responseOf(await files.beginSave(query.name, {}, visitor.name)),
    }),
    typedRoute("POST", "/api/v1/memory/load", {
      summary: "Creates a region from the saved one in the body.",
      query: named.extend({ overwrite: z.enum(["true", "false"]).optional() }),
      async handler({ request, query, visitor }) {
        const chunks = (request.body ?? ReadableStream.from([])).values();
        // Without `return`, so that a refusal leaves the body open.
        const upload = { [Symbol.asyncIterator]: () => ({ next: () => chunks.next() }) };
        try {
          return await files.load(
            query.name,
            upload,
            { overwrite: query.overwrite === "true" },
            visitor.name,
          );
        } finally {
          // A client that is still sending cannot read why it was refused.
          await ReadableStream.from(chunks).pipeTo(new WritableStream()).catch(() => {});
        }
      },
    }),
  ] as const;
}

function responseOf(save: Save): Response {
  async function* parts(): AsyncGenerator<Uint8Array> {
    using _save = save;
    try {
      yield* save.parts;
    } catch (error) {
      // The command reads the reason. Other clients see the response break off.
      yield save.writer.failure(error);
      throw error;
    }
  }
  const headers = {
    "content-type": "application/octet-stream",
    "mycnet-region-bytes": `${save.header.bytes}`,
  };
  return new Response(ReadableStream.from(parts()), { headers });
}
