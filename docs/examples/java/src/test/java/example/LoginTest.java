package example;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.JsonParser;
import com.google.gson.stream.JsonReader;
import io.grpc.StatusRuntimeException;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import tidemark.auth.v1.AuthServiceOuterClass.VerifyFactorResponse;
import tidemark.line.v1.Line.CarryForward;

/** Logs in through a drill and a takeover, at a {@code tidemark dev} of the test's own. */
class LoginTest {
  private Process process;
  private Dev dev;

  @BeforeEach
  void startDev() throws Exception {
    var binary = System.getenv().getOrDefault("TIDEMARK_BIN", "tidemark");
    process = new ProcessBuilder(binary, "dev", "--port", "0", "--output", "json")
        .redirectError(ProcessBuilder.Redirect.INHERIT)
        .start();
    // It prints its description once it is ready.
    var description = JsonParser.parseReader(new JsonReader(process.inputReader())).getAsJsonObject();
    dev = new Dev(description.get("controls").getAsString());
  }

  @AfterEach
  void stopDev() throws Exception {
    process.destroy();
    process.waitFor();
    dev.close();
  }

  @Test
  void peopleLogInThroughADrillAndATakeover() throws Exception {
    var refused = assertThrows(StatusRuntimeException.class, () -> dev.logIn("a wrong password"));
    assertEquals("CREDENTIALS_REJECTED", Login.reason(refused));

    // A drill is served by the other centre, and its logins end with it.
    dev.control("POST", "/drill/begin");
    var inDrill = dev.logIn(dev.password);
    assertEquals(CarryForward.CARRY_FORWARD_DISCARDED_AT_ROLLOVER, inDrill.getCarryForward());
    assertTrue(isActive(inDrill));
    dev.control("POST", "/drill/end");
    assertFalse(isActive(inDrill));

    // A takeover logs nobody out.
    var before = dev.logIn(dev.password);
    dev.control("POST", "/centres/east/lose");
    assertTrue(isActive(before));
    var after = dev.logIn(dev.password);
    assertTrue(isActive(after));
    dev.frontEnd.logout(after.getAccessToken(), Dev.ADDRESS);
    assertFalse(isActive(after));
  }

  private boolean isActive(VerifyFactorResponse login) {
    return dev.backEnd.checkToken(login.getAccessToken(), Dev.SCOPE).getActive();
  }
}
