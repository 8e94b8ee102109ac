// The postgres.js client of live/proxy/drivers.rs. It pipelines four statements. Arguments: NAME URL.
"use strict";

const { existsSync } = require("node:fs");
const { default: postgres } = require("postgres");

/**
 * @param {import("postgres").Sql} sql
 * @param {number} number
 * @returns {Promise<boolean>} whether the row is committed
 */
async function write(sql, number) {
  try {
    await sql`INSERT INTO proxied VALUES (current_setting('app.client'), ${number}) RETURNING *`;
  } catch (error) {
    if (error.code === "40001") return false;
    if (error.code !== "RG002") throw error;
  }
  console.log(String(number));
  return true;
}

/**
 * @param {string} name
 * @param {string} url
 */
async function main(name, url) {
  const sql = postgres(url, { max: 1 });
  await sql`SELECT set_config('app.client', ${name}, false)`;
  for (let first = 1; !existsSync("stop"); first += 4) {
    let numbers = [first, first + 1, first + 2, first + 3];
    while (numbers.length > 0) {
      const results = await Promise.all(numbers.map((number) => write(sql, number)));
      numbers = numbers.filter((_, index) => !results[index]);
      if (numbers.length > 0) console.log("retry");
    }
  }
  await sql.end();
}

main(process.argv[2], process.argv[3]);
