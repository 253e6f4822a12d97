/** The page's typed part, which index.html uses. It needs no retry code. */
import { client, queue } from "@mycnet/client";
import type { compress, files } from "./definitions.ts";

const { upload } = client<typeof files>("/api/services/files");
const { watch } = queue<typeof compress>("/api/services/compress", { attempts: Infinity });

/** Uploads a file, and returns the id of its job. */
export function submit(file: File): Promise<string> {
  return upload({ name: file.name }, file);
}

/** Yields what the page shows of a job, until it has finished. */
export async function* follow(id: string) {
  const href = `/api/services/files/download?${new URLSearchParams({ id })}`;
  for await (const { state, progress = 0, result } of watch(id)) {
    yield { state, share: result ? 1 : Number(progress), href, name: result?.name };
  }
}
