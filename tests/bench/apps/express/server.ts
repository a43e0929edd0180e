import express from "express";

const app = express();
app.get("/", (_request, response) => {
  response.send("Hello from Express\n");
});
const server = app.listen(Number(process.env.PORT));
process.on("SIGTERM", () => server.close());
