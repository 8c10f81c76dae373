# Random walks on two threads, with intermediate results in a temporary directory.
using Random

scratch = mktempdir()
streams = [Xoshiro(1), Xoshiro(2)]
for step in 1:3
    ends = fetch.([Threads.@spawn sum(randn(r, 100_000)) for r in streams])
    write(joinpath(scratch, "$step"), "$(ends[1]) $(ends[2])\n")
    println(step, " ", ends[1] + ends[2])
    step == 3 && break
    mkdir("$(ENV["GATES"])/reached.$step")
    while !isfile("$(ENV["GATES"])/open.$step")
        sleep(0.02)
    end
    GC.gc()
end
write("walks", join(read(name, String) for name in readdir(scratch, join=true)))
