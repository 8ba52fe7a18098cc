import { useState } from "preact/hooks";
import { asFailure, token } from "../api/http";
import { logIn } from "../api/user";
import { Notice } from "../parts/basics";

export function Login() {
  const [refusal, setRefusal] = useState("");
  const [hasEnded] = useState(token.value !== "");
  const submit = (event: Event) => {
    event.preventDefault();
    const fields = new FormData(event.target as HTMLFormElement);
    logIn(String(fields.get("name")), String(fields.get("password"))).catch((error) =>
      setRefusal(asFailure(error).message),
    );
  };
  return (
    <main class="login">
      <form class="card" onSubmit={submit}>
        <img src="icon.svg" alt="" width={36} height={36} />
        <h1>Log in to Quorate</h1>
        {hasEnded && <Notice tone="info">Your login has ended.</Notice>}
        <label>
          User
          <input name="name" autocomplete="username" autocapitalize="off" required />
        </label>
        <label>
          Password
          <input name="password" type="password" autocomplete="current-password" required />
        </label>
        {!isSecureContext && (
          <Notice tone="warning">This connection has no TLS, so the password travels in clear.</Notice>
        )}
        {refusal && <Notice tone="error">{refusal}</Notice>}
        <button type="submit" class="primary">
          Log in
        </button>
      </form>
    </main>
  );
}
