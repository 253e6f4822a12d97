/** A guest that consists of its boot sector, and so starts at once. */
import { waitFor } from "../../harness/wait.ts";
import { guestWait, type Lab } from "./vm_fixture.ts";

/** Counts its boots on its disk, prints that digit, and then a dot for each timer tick. */
const guestCode = [
  "31c0 8ec0 8ed8", // Address memory from zero.
  "fe06007d", // Increment byte 256 of this sector.
  "b80103 bb007c b90100 ba8000 cd13", // Write the sector.
  "a0007d 0430 baf803 ee", // Print the count.
  "b02e fb f4 ee ebfc", // Sleep, print a dot, and repeat.
];

/** Writes its disk. */
export async function writeImage(path: string, diskBytes: number): Promise<void> {
  const sector = new Uint8Array(512);
  sector.set(Uint8Array.fromHex(guestCode.join("").replaceAll(" ", "")));
  sector.set([0x55, 0xaa], 510);
  await Deno.writeFile(path, sector);
  await Deno.truncate(path, diskBytes);
}

/** Waits for new output, and returns the guest's count of its boots. */
export async function boots(lab: Lab): Promise<number> {
  await lab.status("the guest", (it) => it.guest!.state === "running");
  const before = await lab.does("console", "web");
  return parseInt(
    await waitFor("output", () => lab.does("console", "web"), (it) => it !== before, guestWait),
  );
}
