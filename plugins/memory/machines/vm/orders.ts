/** The commands that nodes send each other about virtual machines, as JSON. */
import { z } from "zod";
import type { GuestState, GuestStatus, MemorySpec } from "../../../../core/mod.ts";
import { checked, type Hardware, hardwareSchema } from "./hardware.ts";

/** The kind of a guest's replicated memory. */
export const kind = "vm";
/** The message name of commands. The default policy does not let clients send this class. */
export const orderName = "resource.allocation/vm";

const name = z.string();
/** See {@linkcode Order}. */
export const orderSchema = z.discriminatedUnion("do", [
  // For a machine's primary.
  z.object({ name, do: z.enum(["status", "shutdown"]) }),
  z.object({ name, do: z.literal("console"), offset: z.int().min(0) }),
  z.object({ name, do: z.literal("migrate"), to: z.string().optional() }),
  // For a node that may have its disks.
  z.object({ name, do: z.literal("list-disks") }),
  // The `spared` ids are of other guests that have had the name.
  z.object({ name, do: z.literal("remove-disks"), spared: z.array(z.string()).optional() }),
  z.object({ name, do: z.enum(["mark-stopped", "boot"]), id: z.string() }),
]);
/** A command for another node. */
export type Order = z.output<typeof orderSchema>;

/** The reply to `console`: the offset of the output, and the output in base64. */
export const consoleSchema = z.tuple([z.number(), z.string()]);

const guestSchema = z.object({
  // A later release may know more states.
  state: z.custom<GuestState>((it) => typeof it === "string"),
  disk: z.string().optional(),
  pid: z.number().optional(),
  notes: z.array(z.string()),
});

/** Checks the reply to `status`. */
export function guestStatusOf(reply: unknown): GuestStatus {
  const { state, disk, pid, notes } = guestSchema.parse(reply);
  return { state, disk, pid, notes };
}

/** How long each command may take. */
export const orderTimeouts: Readonly<Record<Order["do"], string>> = {
  "status": "2s",
  "console": "5s",
  "shutdown": "2m",
  "migrate": "1d",
  "list-disks": "5s",
  "remove-disks": "1m",
  "mark-stopped": "2m",
  "boot": "10m",
};

export function toJson(value: unknown): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(value ?? null));
}

export function fromJson(bytes: Uint8Array | undefined): unknown {
  return JSON.parse(new TextDecoder().decode(bytes));
}

/** Returns the hardware in a guest's record. */
export function hardwareOf({ details }: MemorySpec): Hardware {
  return checked(hardwareSchema, fromJson(details));
}
