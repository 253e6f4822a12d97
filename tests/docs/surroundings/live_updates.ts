/** The surroundings of the excerpts in docs/guides/live-updates.md. */
import {
  defineQueue,
  defineService,
  defineSession,
  defineTable,
  defineTopic,
} from "@mycnet/runtime";
import { z } from "zod";
import { client, sessions } from "@mycnet/client";

export { queue, topic } from "@mycnet/client";
export { useLive } from "@mycnet/client/react";
export const chat = defineSession("chat", {
  version: 1,
  state: z.object({}),
  events: z.string(),
  methods: {},
});
export const room = sessions<typeof chat>("");
const list = z.array(z.object({ id: z.string(), subject: z.string() }));
const service = defineService("desk", {
  version: 1,
  methods: { mine: { input: z.string(), stream: list } },
});
export const desk = client<typeof service>("");
export const notes = defineTable("notes", { state: z.object({ text: z.string() }) });
export const renders = defineQueue("renders", { version: 1, input: z.url(), output: z.string() });
export const reading = defineTopic("reading.{site}.{device}", z.number());
export declare const id: string;
export declare function reload(): Promise<void>;
export declare const banner: { hidden: boolean };
