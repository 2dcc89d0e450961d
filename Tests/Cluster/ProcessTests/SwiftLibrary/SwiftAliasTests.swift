import Apus
import ApusMutator
import ApusNode
import Testing

extension ProcessTests {
    /// Programs that use the released names of the Swift libraries must keep compiling and working.
    @Suite(.secondTier) struct SwiftAliases {
        @Test(arguments: [("APUS_REDIS", "APUS_TRUSTED_NETWORK"), ("APUS_REGISTRY", "APUS_OPEN")])
        func embeddedNodeReadsCurrentAndReleasedEnvironmentVariables(redis: String, trusted: String) {
            let options = NodeOptions.from(environment: [redis: "redis://127.0.0.1:1", trusted: "true"])
            #expect(options.redis == "redis://127.0.0.1:1")
            #expect(options.isTrustedNetwork)
        }

        @Test func releasedNodeOptionsAreAliasesOfCurrentOptions() {
            var options = NodeOptions()
            options.registry = "redis://127.0.0.1:1"
            options.isOpen = true
            #expect(options.redis == "redis://127.0.0.1:1")
            #expect(options.isTrustedNetwork)
        }

        @Test func releasedWorkerSettingsAreAliasesOfCurrentSettings() {
            var handlers = Handlers()
            handlers.add(Approval<Bool>.self) { _, _ in true }
            var worker = Worker("http://127.0.0.1:1", handlers: handlers)
            worker.leaseTime = .seconds(1)
            worker.stopTime = .seconds(2)
            #expect(worker.leaseDuration == .seconds(1))
            #expect(worker.shutdownTimeout == .seconds(2))
            #expect(TaskOptions.RetryPolicy.atOnce == .immediate)
        }
    }
}
