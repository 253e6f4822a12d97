/** Values of the kinds that applications send and store. Every process makes the same ones. */
import { z } from "zod";

let seed = 7;

/** Returns a seeded random integer below a limit. */
export function below(limit: number): number {
  seed = seed * 48_271 % 2_147_483_647;
  return Math.floor(seed / 2_147_483_647 * limit);
}

/** Returns a list of so many values. */
export function listOf<T>(length: number, make: (at: number) => T): T[] {
  return Array.from({ length }, (_, at) => make(at));
}

function textOf(length: number, letters: string): string {
  return listOf(length, () => letters[below(letters.length)]).join("");
}

/** The letters of the words of some languages. */
export const alphabets = {
  english: "etaoinshrdlucmfwypvbgk",
  french: "esaitnrulodcpméeèsaitnàç",
  russian: "оеаинтсрвлкмдпуяыьгзб",
} as const;

/** Returns random words. */
export function words(count: number, letters: string = alphabets.english): string {
  return listOf(count, () => textOf(2 + below(8), letters)).join(" ");
}

/** Returns a text in the form of a UUID. */
export function newId(): string {
  return [8, 4, 4, 4, 12].map((it) => textOf(it, "0123456789abcdef")).join("-");
}

/** A nested object of about 800 bytes. */
export const invoice = z.object({
  id: z.string(),
  status: z.enum(["draft", "sent"]),
  buyer: z.object({ name: z.string(), address: z.object({ street: z.string(), zip: z.int() }) }),
  items: z.array(
    z.object({ title: z.string(), count: z.int(), price: z.number(), tags: z.array(z.string()) }),
  ),
});

/** Returns an {@linkcode invoice}. */
export function newInvoice(): z.output<typeof invoice> {
  return {
    id: newId(),
    status: "draft",
    buyer: { name: words(2), address: { street: words(3), zip: below(99_999) } },
    items: listOf(7, () => ({
      title: words(6),
      count: below(9),
      price: below(9999) / 100,
      tags: [words(1), words(1)],
    })),
  };
}

/** Runs `work` so many times, with some in flight. */
export async function repeat(
  count: number,
  inFlight: number,
  work: (at: number) => unknown,
): Promise<void> {
  let next = 0;
  await Promise.all(listOf(inFlight, async () => {
    while (next < count) await work(next++);
  }));
}
