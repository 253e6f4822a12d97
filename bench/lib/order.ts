/** Apart from sample.ts, so that bare programs load no zod. */
import { z } from "zod";

/** What a typed call sends and gets back. */
export const order = z.object({
  id: z.int(),
  symbol: z.string(),
  quantity: z.int().positive(),
  price: z.number().positive(),
  tags: z.array(z.string()),
});
