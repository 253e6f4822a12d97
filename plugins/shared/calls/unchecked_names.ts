/** Lets a gateway report the names that it must refuse. */
import { type Slot, slot } from "../../../core/mod.ts";

/** Returns true if a name has had or must have an `authorize` function, and no server has one. */
export const uncheckedNames: Slot<(name: string, isRequired: boolean) => boolean> = slot(
  "mycnet.unchecked-names",
);
