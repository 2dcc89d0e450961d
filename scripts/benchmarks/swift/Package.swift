// swift-tools-version: 6.2
import PackageDescription

// The client and worker of `scripts/bench swift`, built as a user's program would be.
let package = Package(
    name: "SwiftBench",
    platforms: [.macOS(.v15)],
    traits: ["AsyncHTTPClient"],
    dependencies: [
        .package(
            name: "apus", path: "../../..",
            traits: [.trait(name: "AsyncHTTPClient", condition: .when(traits: ["AsyncHTTPClient"]))])
    ],
    targets: [.executableTarget(name: "SwiftBench", dependencies: [.product(name: "Apus", package: "apus")])]
)
