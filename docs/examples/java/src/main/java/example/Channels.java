package example;

import com.google.gson.Gson;
import com.google.gson.reflect.TypeToken;
import io.grpc.Grpc;
import io.grpc.ManagedChannel;
import io.grpc.TlsChannelCredentials;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.TimeUnit;

/** The plumbing: a channel with mutual TLS and tidemark's service config, and request ids. */
final class Channels {
  /**
   * Opens a channel to a target such as {@code dns:///login.example.com:7443}. Keep it for all calls.
   * {@code serverName} is the name in every node's certificate.
   */
  static ManagedChannel connect(
      String target, String serverName, File serviceConfig, File ca, File cert, File key) throws IOException {
    var tls = TlsChannelCredentials.newBuilder().trustManager(ca).keyManager(cert, key).build();
    var json = Files.readString(serviceConfig.toPath());
    return Grpc.newChannelBuilder(target, tls)
        .overrideAuthority(serverName)
        .defaultServiceConfig(new Gson().fromJson(json, new TypeToken<Map<String, Object>>() {}))
        // A centre that loses power closes no connection. Pings notice that within a call's 30 s.
        .keepAliveTime(10, TimeUnit.SECONDS)
        .keepAliveTimeout(5, TimeUnit.SECONDS)
        .build();
  }

  /** Returns a UUIDv7: a random UUID, with the time and the version in its first 52 bits. */
  static String newRequestId() {
    var random = UUID.randomUUID();
    long high = System.currentTimeMillis() << 16 | 0x7000 | (random.getMostSignificantBits() & 0xfff);
    return new UUID(high, random.getLeastSignificantBits()).toString();
  }
}
