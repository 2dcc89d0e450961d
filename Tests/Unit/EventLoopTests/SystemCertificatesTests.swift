import ApusEventLoop
import Testing

struct SystemCertificatesTests {
    @Test func fallbackBundleIsUsedOnlyIfBuiltInBundleIsMissing() async throws {
        try await withTemporaryDirectory { directory in
            let (builtIn, missing, other) = (directory + "/built-in", directory + "/missing", directory + "/other")
            #expect(SystemCertificates.fallbackBundlePath(replacing: builtIn, among: [missing, other]) == nil)
            try DurableFile.replaceFile(at: other, with: [1])
            #expect(SystemCertificates.fallbackBundlePath(replacing: builtIn, among: [missing, other]) == other)
            try DurableFile.replaceFile(at: builtIn, with: [1])
            #expect(SystemCertificates.fallbackBundlePath(replacing: builtIn, among: [missing, other]) == nil)
        }
    }
}
