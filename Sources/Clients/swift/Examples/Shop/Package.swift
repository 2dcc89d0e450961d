// swift-tools-version: 6.2
import PackageDescription

let package = Package(
    name: "Shop",
    // The example runs only on Linux. This lets a build on macOS get as far as the error that says so.
    platforms: [.macOS(.v15)],
    dependencies: [
        .package(name: "apus", path: "../../../../..", traits: ["ServiceLifecycle", "Metrics"]),
        .package(url: "https://github.com/hummingbird-project/hummingbird", from: "2.28.0"),
    ],
    targets: [
        .executableTarget(
            name: "Shop",
            dependencies: [
                .product(name: "Apus", package: "apus"), .product(name: "ApusNode", package: "apus"),
                .product(name: "Hummingbird", package: "hummingbird"),
            ])
    ]
)
