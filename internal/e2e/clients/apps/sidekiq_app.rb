# Sidekiq for applications_test.go. Run as a program, it enqueues jobs.
require "sidekiq"

REPORTS = IO.for_fd(3, "w")

# A client that times out just as a held BRPOP is answered loses that job.
Sidekiq.redis = {url: "redis://#{ENV.fetch("ACKNOWLEDGE")}", network_timeout: 60}

class Job
  include Sidekiq::Worker

  def perform(number)
    sleep 0.1
    REPORTS.syswrite("done #{number}\n")
  end
end

if $PROGRAM_NAME == __FILE__
  REPORTS.syswrite("version #{Sidekiq::VERSION}\n")
  $stdin.each_line(chomp: true) do |number|
    Job.perform_async(number)
    REPORTS.syswrite("queued #{number}\n")
  rescue Redis::BaseError => e
    REPORTS.syswrite("error #{e.inspect}\n")
  end
end
