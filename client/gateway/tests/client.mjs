// Calls the gateway with the npm package `openai`, changing only its `baseURL`.
import OpenAI from "openai";

const [baseURL, prompt] = process.argv.slice(2);
const client = new OpenAI({ apiKey: "secret-key", baseURL });
const messages = [{ role: "user", content: prompt }];
const tools = [{ type: "function", function: { name: "weather", parameters: {} } }];
const outputs = [];
for (let time = 0; time < 2; time++) {
  const completion = await client.chat.completions.create({ model: "small", messages });
  outputs.push(completion.choices[0].message.content);
  const stream = await client.chat.completions.create({ model: "small", messages, stream: true });
  let text = "";
  for await (const chunk of stream) text += chunk.choices[0].delta.content ?? "";
  outputs.push(text);
  const vectors = await client.embeddings.create({ model: "small", input: prompt });
  outputs.push(vectors.data[0].embedding.join());
}
const tool = await client.chat.completions.create({ model: "small", messages, tools });
outputs.push(tool.choices[0].message.tool_calls[0].function.name);
console.log(JSON.stringify(outputs));
