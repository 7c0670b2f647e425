# The job for sidekiq_test.go. Run as a program, it enqueues ARGV[0] jobs.
require "sidekiq"

class Job
  include Sidekiq::Worker

  # Completed jobs are recorded in a file, independently of Redis.
  def perform(number)
    sleep 0.2
    File.write(ENV.fetch("DONE_FILE"), "#{number}\n", mode: "a")
  end
end

Integer(ARGV[0]).times { |number| Job.perform_async(number) } if $PROGRAM_NAME == __FILE__
