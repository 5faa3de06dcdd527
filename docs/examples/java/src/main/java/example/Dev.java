package example;

import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import io.grpc.ManagedChannel;
import java.io.File;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import tidemark.auth.v1.AuthServiceOuterClass.VerifyFactorResponse;

/** A running {@code tidemark dev}: its settings, its controls and its first person. Not for production. */
final class Dev implements AutoCloseable {
  static final String ADDRESS = "192.0.2.1";
  static final String SCOPE = "online-functions";

  final Login.FrontEnd frontEnd;
  final Login.BackEnd backEnd;
  final String password;
  private final HttpClient http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
  private final String controls;
  private final JsonObject person;
  private final ManagedChannel front;
  private final ManagedChannel back;

  Dev(String controls) throws IOException, InterruptedException {
    this.controls = controls;
    var description = control("GET", "/");
    person = description.getAsJsonArray("people").get(0).getAsJsonObject();
    password = text(person, "password");
    front = connect(description, description.getAsJsonObject("front_end"));
    back = connect(description, description.getAsJsonObject("back_end"));
    frontEnd = new Login.FrontEnd(front);
    backEnd = new Login.BackEnd(back);
  }

  JsonObject control(String method, String path) throws IOException, InterruptedException {
    var request = HttpRequest.newBuilder(URI.create(controls + path))
        .method(method, HttpRequest.BodyPublishers.noBody())
        .timeout(Duration.ofMinutes(2));
    var response = http.send(request.build(), HttpResponse.BodyHandlers.ofString());
    if (response.statusCode() != 200) {
      throw new IOException(method + " " + path + ": " + response.body());
    }
    return JsonParser.parseString(response.body()).getAsJsonObject();
  }

  VerifyFactorResponse logIn(String typedPassword) throws IOException, InterruptedException {
    var userId = text(person, "user_id");
    var pending = frontEnd.beginLogin(userId, text(person, "option"), typedPassword, ADDRESS);
    // In production, the person reads this code from their app.
    var code = text(control("POST", "/people/" + userId + "/code"), "code");
    return frontEnd.verifyFactor(pending.getLoginId(), code, ADDRESS);
  }

  @Override
  public void close() {
    front.shutdownNow();
    back.shutdownNow();
  }

  private static ManagedChannel connect(JsonObject description, JsonObject caller) throws IOException {
    return Channels.connect(
        "dns:///" + text(caller, "address"),
        text(description, "server_name"),
        new File(text(description, "service_config")),
        new File(text(description, "ca")),
        new File(text(caller, "certificate")),
        new File(text(caller, "key")));
  }

  private static String text(JsonObject object, String name) {
    return object.get(name).getAsString();
  }
}
