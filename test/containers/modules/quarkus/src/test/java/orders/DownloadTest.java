package orders;

import static org.junit.jupiter.api.Assertions.assertEquals;

import io.quarkus.runtime.LaunchMode;
import io.quarkus.test.junit.QuarkusTest;
import org.junit.jupiter.api.Test;

/** Quarkus downloads its extensions when a test starts. scripts/clients.sh runs this one, which needs no engine. */
@QuarkusTest
class DownloadTest {
  @Test
  void quarkusStarts() {
    assertEquals(LaunchMode.TEST, LaunchMode.current());
  }
}
